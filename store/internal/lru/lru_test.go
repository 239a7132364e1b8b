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
		t.Error("b wasn't the one to go")
	}
}

func TestReplacedValueFreesItsRoom(t *testing.T) {
	c := New[string, int](10)
	c.Put("a", 1, 6)
	c.Put("a", 2, 4)
	c.Put("b", 3, 6)
	if got, _ := c.Get("a"); got != 2 {
		t.Errorf("a is %d, want 2", got)
	}

	c.Delete("b")
	c.Put("c", 4, 6)
	if !has(c, "a") || has(c, "b") {
		t.Error("the deleted value still takes room")
	}
}

func TestLargeValueStaysAlone(t *testing.T) {
	c := New[string, int](10)
	c.Put("a", 1, 1)
	c.Put("b", 2, 11)
	if has(c, "a") || !has(c, "b") {
		t.Error("the large value isn't alone")
	}
}
