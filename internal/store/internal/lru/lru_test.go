package lru

import "testing"

func has(c *Cache[string, int], key string) bool {
	_, found := c.Get(key)
	return found
}

func TestEvictsLeastRecentlyUsed(t *testing.T) {
	c := New[string, int](10)
	c.Put("a", 1, 4)
	c.Put("b", 2, 4)
	c.Get("a")

	c.Put("c", 3, 4)
	if !has(c, "a") || has(c, "b") || !has(c, "c") {
		t.Error("Put(c) evicted the wrong keys, want only b evicted")
	}
}

func TestReplacedValueFreesItsRoom(t *testing.T) {
	c := New[string, int](10)
	c.Put("a", 1, 6)
	c.Put("a", 2, 4)
	c.Put("b", 3, 6)
	if got, _ := c.Get("a"); got != 2 {
		t.Errorf("Get(a) = %d, want 2", got)
	}

	c.Delete("b")
	c.Put("c", 4, 6)
	if !has(c, "a") || has(c, "b") {
		t.Error("Delete(b) did not free its capacity: want a cached and b absent after Put(c)")
	}
}

func TestLargeValueStaysAlone(t *testing.T) {
	c := New[string, int](10)
	c.Put("a", 1, 1)
	c.Put("b", 2, 11)
	if has(c, "a") || !has(c, "b") {
		t.Error("wrong keys cached after Put(oversized b), want only b")
	}
}
