// Package lru implements a least-recently-used cache. Unlike ristretto, it applies changes
// synchronously, so a replaced value is never returned.
package lru

import (
	"container/list"
	"sync"
)

// Cache maps keys to values of different sizes. It is safe for concurrent use.
type Cache[K comparable, V any] struct {
	capacity int

	mu    sync.Mutex
	size  int
	items map[K]*list.Element
	order list.List // the most recently used item first
}

type item[K comparable, V any] struct {
	key   K
	value V
	size  int
}

// New returns a cache that limits the total size of its values to capacity.
func New[K comparable, V any](capacity int) *Cache[K, V] {
	return &Cache[K, V]{capacity: capacity, items: map[K]*list.Element{}}
}

// Get returns the value of a key, and marks it as used.
func (c *Cache[K, V]) Get(key K) (value V, found bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	element, found := c.items[key]
	if !found {
		return value, false
	}
	c.order.MoveToFront(element)
	return itemOf[K, V](element).value, true
}

// Put sets a key's value, and evicts others until all fit. A value that exceeds the capacity is
// kept as the only entry.
func (c *Cache[K, V]) Put(key K, value V, size int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.remove(key)
	c.items[key] = c.order.PushFront(&item[K, V]{key, value, size})
	c.size += size

	for c.size > c.capacity && c.order.Len() > 1 {
		c.remove(itemOf[K, V](c.order.Back()).key)
	}
}

// Delete removes the value of a key, if there is one.
func (c *Cache[K, V]) Delete(key K) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remove(key)
}

func (c *Cache[K, V]) remove(key K) {
	if element, found := c.items[key]; found {
		c.size -= itemOf[K, V](element).size
		c.order.Remove(element)
		delete(c.items, key)
	}
}

func itemOf[K comparable, V any](element *list.Element) *item[K, V] {
	found, _ := element.Value.(*item[K, V]) // only Put adds elements
	return found
}
