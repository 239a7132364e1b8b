// Package cachesize lets a sidecar resize its cache, without adding to the cache's public API.
package cachesize

// Set changes the MaxBytes of a *cache.Cache. Package cache sets this function.
var Set func(cache any, maxBytes int64)
