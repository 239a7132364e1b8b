package sockowner

import "testing"

func TestUnmappedUserIsUnknown(t *testing.T) {
	const (
		initial  = "         0          0 4294967295\n"
		rootless = "     65534       1000          1\n"
	)
	for _, tt := range []struct {
		uidMap  string
		uid     uint32
		isKnown bool
	}{
		{initial, 65534, true},
		{rootless, 65534, false},
		{rootless, 1000, true},
		{"", 65534, false},
	} {
		uid, err := namespaceIDs{tt.uidMap, "65534"}.user(tt.uid)
		if isKnown := err == nil && uid == int(tt.uid); isKnown != tt.isKnown {
			t.Errorf("%+v: user() = %d, %v", tt, uid, err)
		}
	}
}
