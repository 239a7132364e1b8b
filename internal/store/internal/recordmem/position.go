package recordmem

// Position returns the fraction of shards that Each visits before reaching key's shard. Keys are
// uniformly distributed, so those shards hold a random sample of the records.
func Position(key Key) float64 { return float64(ShardOf(key)) / Shards }
