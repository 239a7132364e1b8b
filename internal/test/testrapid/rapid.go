// Package testrapid runs property tests with a fixed seed, and shortens them in the quick suite.
package testrapid

import (
	"flag"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testlong"
)

// Check is [rapid.Check] with other defaults: the seed is 1, and a run without LONG is as long as
// one with -short. The flags and environment variables of rapid override both, and RAPID_SEED=0
// draws random seeds.
func Check(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	setDefaults()
	rapid.Check(t, property)
}

var setDefaults = sync.OnceFunc(func() {
	// With -short, rapid applies these divisors itself.
	checksDivisor, stepsDivisor := 5, 2
	if testlong.Full() || testing.Short() {
		checksDivisor, stepsDivisor = 1, 1
	}

	setDefault("seed", 1)
	setDefault("checks", setting("checks")/checksDivisor)
	setDefault("steps", setting("steps")/stepsDivisor)
})

func setting(name string) int {
	return flag.Lookup("rapid." + name).Value.(flag.Getter).Get().(int)
}

// setDefault changes a setting of rapid, unless the user has set it.
func setDefault(name string, value int) {
	_, isSet := os.LookupEnv("RAPID_" + strings.ToUpper(name))
	flag.Visit(func(f *flag.Flag) { isSet = isSet || f.Name == "rapid."+name })
	if !isSet {
		_ = flag.Lookup("rapid." + name).Value.Set(strconv.Itoa(value))
	}
}
