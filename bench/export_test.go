package bench

// ProcessCPU exports processCPU for the benchmarks in package bench_test.
var ProcessCPU = processCPU

// CheckOpenFiles exports checkOpenFiles, so that tests can pass a limit without lowering their own
// rlimit.
var CheckOpenFiles = checkOpenFiles
