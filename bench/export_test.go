package bench

// ProcessCPU is for the benchmarks of package bench_test.
var ProcessCPU = processCPU

// CheckOpenFiles lets tests use a limit without lowering the limit of their process.
var CheckOpenFiles = checkOpenFiles
