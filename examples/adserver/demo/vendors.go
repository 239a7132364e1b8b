package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
)

// measuringEvery makes every fifth bidder measurement-only, with no profiling purposes registered.
const measuringEvery = 5

// withProfiles returns how many of the given number of bidders are registered for the profiling
// purposes.
func withProfiles(bidders int) int { return bidders - bidders/measuringEvery }

// vendorListFile returns a made-up Global Vendor List, in the format of the IAB's vendor-list.json.
func vendorListFile() []byte {
	vendors := map[string]any{}
	for id := 1; id <= vendorCount; id++ {
		consent, interest := []int{1, 3, 4}, []int{2, 7, 9, 10}
		if id%(measuringEvery*vendorsPerBidder) == 0 {
			consent, interest = []int{1, 7}, []int{}
		}
		vendors[strconv.Itoa(id)] = map[string]any{
			"id":               id,
			"name":             fmt.Sprintf("Vendor %d", id),
			"purposes":         consent,
			"legIntPurposes":   interest,
			"flexiblePurposes": interest,
		}
	}
	return toJSON(map[string]any{"gvlSpecificationVersion": 3, "vendors": vendors})
}

// policyWithVendors copies the policy to dir, adds all vendor registrations to the copy, and
// returns its path.
func policyWithVendors(ctx context.Context, o options, dir string) (string, error) {
	document, err := os.ReadFile(o.policy)
	if err != nil {
		return "", err
	}

	policy, list := filepath.Join(dir, "policy.yaml"), filepath.Join(dir, "vendor-list.json")
	for path, content := range map[string][]byte{policy: document, list: vendorListFile()} {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			return "", err
		}
	}

	out, err := exec.CommandContext(ctx, o.consentd, "policy", "vendors", policy,
		list).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("consentd policy vendors: %w\n%s", err, out)
	}
	return policy, nil
}
