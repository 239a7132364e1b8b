package recordmem

// Position returns the fraction of the shards that Each visits before the shard of a key. Keys are
// uniform, so the records in these shards are a random sample of that fraction.
func Position(key Key) float64 { return float64(ShardOf(key)) / Shards }
