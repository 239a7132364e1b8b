// Package gvl reads the IAB's Global Vendor List, and copies its registrations into the key
// tcf.vendors of a policy.
package gvl

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/consentd/consentd/internal/rules/vendorlines"
	"github.com/consentd/consentd/tcf"
)

const byteOrderMark = "\ufeff"

const (
	maxListBytes = 64 << 20 // the 2023 list is about 0.5 MB
	maxNameRunes = 60

	// oldestSpecification is the minimum supported GVL format version, used by TCF 2.2. Lists in
	// older formats are no longer updated.
	oldestSpecification = 3
)

// List is a version of the Global Vendor List.
type List struct {
	Version int // 0 if the file doesn't specify one
	vendors map[int]entry
}

// entry is a GVL vendor, reduced to the registration fields that policies support.
type entry struct {
	tcf.Registration
	name string // printable, on one line
}

// listFile is the subset of vendor-list.json that affects decisions.
type listFile struct {
	Specification int             `json:"gvlSpecificationVersion"`
	Version       int             `json:"vendorListVersion"`
	Vendors       json.RawMessage `json:"vendors"`
}

type vendorInFile struct {
	ID       int    `json:"id"`
	Name     string `json:"name"`
	Consent  []int  `json:"purposes"`
	Interest []int  `json:"legIntPurposes"`
	Flexible []int  `json:"flexiblePurposes"`
	Deleted  string `json:"deletedDate"`
}

// Read parses a vendor-list.json file.
func Read(in io.Reader) (*List, error) {
	text, err := io.ReadAll(io.LimitReader(in, maxListBytes+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxListBytes {
		return nil, fmt.Errorf("file is larger than %d MiB", maxListBytes>>20)
	}

	var file listFile
	if err := json.Unmarshal(bytes.TrimPrefix(text, []byte(byteOrderMark)), &file); err != nil {
		return nil, fmt.Errorf("invalid or truncated JSON (%w)", err)
	}
	if file.Specification != 0 && file.Specification < oldestSpecification {
		return nil, fmt.Errorf("outdated format %d, which predates TCF 2.2",
			file.Specification)
	}

	if file.Version < 0 || file.Version > vendorlines.LastVersion {
		return nil, fmt.Errorf("invalid vendorListVersion %d: must be 0 to %d", file.Version,
			vendorlines.LastVersion)
	}

	vendors, err := readVendors(file.Vendors)
	if err != nil {
		return nil, err
	}
	return &List{Version: file.Version, vendors: vendors}, nil
}

// errNoVendors guards against a wrong file, which would remove every vendor from a policy.
var errNoVendors = errors.New("no vendors with purposes found")

func readVendors(text json.RawMessage) (map[int]entry, error) {
	var inFile map[string]json.RawMessage
	if json.Unmarshal(text, &inFile) != nil {
		return nil, errNoVendors
	}

	vendors := make(map[int]entry, len(inFile))
	hasPurposes := false
	for _, key := range slices.Sorted(maps.Keys(inFile)) {
		vendor, err := readVendor(key, inFile[key])
		if err != nil {
			return nil, fmt.Errorf("vendor %.20q: %w", key, err)
		}
		vendors[vendor.ID] = vendor
		hasPurposes = hasPurposes || vendor.Consent|vendor.Interest != 0
	}

	if !hasPurposes {
		return nil, errNoVendors
	}
	return vendors, nil
}

func readVendor(key string, text json.RawMessage) (entry, error) {
	var v vendorInFile
	if err := json.Unmarshal(text, &v); err != nil {
		return entry{}, err
	}
	if v.ID < 1 || v.ID > vendorlines.LastVendor || strconv.Itoa(v.ID) != key {
		return entry{}, fmt.Errorf("invalid id %d: must equal its key, and be 1 to %d", v.ID,
			vendorlines.LastVendor)
	}

	read := entry{name: printable(v.Name)}
	read.Vendor = vendorlines.Normalize(tcf.Vendor{
		ID:       v.ID,
		Consent:  tcf.PurposesOf(v.Consent...),
		Interest: tcf.PurposesOf(v.Interest...),
		Flexible: tcf.PurposesOf(v.Flexible...),
	})
	if v.Deleted == "" {
		return read, nil
	}

	// A policy stores only the date, so the vendor is denied from the start of that day.
	day := v.Deleted
	if at, err := time.Parse(time.RFC3339, v.Deleted); err == nil {
		day = at.UTC().Format(time.DateOnly)
	}
	deleted, ok := vendorlines.ParseDate(day)
	if !ok {
		return entry{}, fmt.Errorf("invalid deletedDate %.40q", v.Deleted)
	}
	read.Deleted = deleted
	return read, nil
}

// printable returns a name that is safe in a YAML comment and on a terminal. Vendors choose their
// names, and a line break in one would add a key to the policy.
func printable(name string) string {
	isSeparator := func(r rune) bool {
		return r == ' ' || r == unicode.ReplacementChar || !unicode.IsPrint(r)
	}
	runes := []rune(strings.Join(strings.FieldsFunc(name, isSeparator), " "))
	return strings.TrimSpace(string(runes[:min(len(runes), maxNameRunes)]))
}
