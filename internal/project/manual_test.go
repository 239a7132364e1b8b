package project_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// manualPages are the pages of the manual, and maxManualWords is their limit, as wc -w has it.
var manualPages = []string{
	"README.md", "docs/*.md", "clients/README.md", "clients/*/README.md", "deploy/README.md",
	"deploy/monitoring/README.md",
}

const maxManualWords = 35_000

// notProse matches code, the targets of links, and the GDPR's own term for a person.
var notProse = regexp.MustCompile(
	"(?s)```.*?```|\n    [^\n]*|`[^`]*`|\\]\\([^)]*\\)|data subject")

// privateWords are patterns of words that only the authors understand, with what to write instead.
// Words that are also plain English, such as "ends" or "form", need a reader.
var privateWords = map[string]string{
	`"(no|yes)"|\ba (no|yes)[.,:;]`:                            "opt-out, denial or consent",
	`(opens?|closes?) (nothing|an? basis|another basis)`:       "allows again, or rules out",
	`n't count|what counts|counts? (as|for|from|only|again)\b`: "applies, or is ignored",
	`stands? against|(opt-out|refusal|withdrawal) stands`:      "is stronger, or still applies",
	`\bcover(s|ed)?\b`:                     "applies to, or is about",
	`limits? the person`:                   "restricts what is allowed",
	`own terms|terms of (a|the) consent`:   "start and end dates",
	`\bgrants?\b`:                          "consent",
	`\bvoid\b`:                             "invalid",
	`\brows? \d+\b[^,]`:                    "the reason",
	`\bsignals\b`:                          "consent strings",
	`\bsubjects?\b`:                        "person or id",
	`near caches?`:                         "a cache in the program",
	`\bupstreams?\b`:                       "the replicas",
	`\bfold(s|ed|ing)?\b|\b(a|the) walk\b`: "what the reader sees",
	`\bmend(s|ed|ing)?\b`:                  "fix",
}

// TestManualIsPlainAndShort checks that the manual has the words of docs/terms.md, and its size.
func TestManualIsPlainAndShort(t *testing.T) {
	words := 0
	for _, pattern := range manualPages {
		names, err := filepath.Glob(pattern)
		if err != nil || len(names) == 0 {
			t.Fatalf("no page matches %s: %v", pattern, err)
		}
		for _, name := range names {
			page, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			words += len(strings.Fields(string(page)))
			prose := strings.Join(strings.Fields(notProse.ReplaceAllString(string(page), "…")), " ")
			for private, plain := range privateWords {
				for _, at := range regexp.MustCompile("(?i)"+private).FindAllStringIndex(prose, -1) {
					t.Errorf("%s: %q: write %s", name, prose[max(at[0]-30, 0):at[1]], plain)
				}
			}
		}
	}
	if words > maxManualWords {
		t.Errorf("the manual has %d words, and may have %d", words, maxManualWords)
	}
}
