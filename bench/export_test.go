package bench

// ProcessCPU is for the benchmarks of package bench_test.
var ProcessCPU = processCPU
