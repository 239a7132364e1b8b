package cli

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Quoted quotes a value for display if it contains whitespace.
func Quoted(text string) string {
	if strings.ContainsAny(text, " \t") {
		return strconv.Quote(text)
	}
	return text
}

// ByteSize is a flag for a number of bytes with a unit.
type ByteSize int64

// byteUnits are the units, largest first.
var byteUnits = []struct {
	name  string
	bytes int64
}{{"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}

// String formats b in the largest unit that divides it evenly.
func (b *ByteSize) String() string {
	for _, unit := range byteUnits {
		if n := int64(*b); n > 0 && n%unit.bytes == 0 {
			return strconv.FormatInt(n/unit.bytes, 10) + unit.name
		}
	}
	return strconv.FormatInt(int64(*b), 10)
}

// Set accepts an integer with a unit.
func (b *ByteSize) Set(text string) error {
	for _, unit := range byteUnits {
		digits, found := strings.CutSuffix(text, unit.name)
		if !found {
			continue
		}

		n, err := strconv.ParseInt(digits, 10, 64)
		if err == nil && n > 0 && n <= math.MaxInt64/unit.bytes {
			*b = ByteSize(n * unit.bytes)
			return nil
		}
	}
	return fmt.Errorf(
		"invalid size %q: use an integer with KiB, MiB or GiB, such as 512MiB", text,
	)
}

// Type implements pflag.Value.
func (b *ByteSize) Type() string { return "size" }

// Tenant returns the selected tenant, or DefaultTenant.
func (c *Context) Tenant() string { return cmp.Or(c.TenantSetting, DefaultTenant) }

// NamedTenant returns the tenant to send in requests, or "" if none is configured. Servers then use
// the default tenant, or reject the request if they run with --require-tenant.
func (c *Context) NamedTenant() string { return c.TenantSetting }

// Method is a flag value that specifies how a consent was obtained.
type Method consentv1.Method

// FlagOnly annotates a flag that must not be set by the environment or a config file, even if a
// setting has the same name.
const FlagOnly = "consentd_flag_only"

// Set parses a method name, ignoring case.
func (m *Method) Set(name string) error {
	parsed, err := ParseEnum[consentv1.Method](name)
	*m = Method(parsed)
	return err
}

// EnvironmentPrefix is the prefix of the environment variables that hold settings.
const EnvironmentPrefix = "CONSENTD_"

// CountryCode uppercases a country code, and maps the aliases UK and EL to their ISO 3166-1 codes.
func CountryCode(written string) string {
	switch code := strings.ToUpper(written); code {
	case "UK":
		return "GB"
	case "EL":
		return "GR"
	default:
		return code
	}
}
