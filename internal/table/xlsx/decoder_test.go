package xlsx

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// FuzzPlainTags checks that the shortcut yields the same tags as encoding/xml, and no more.
func FuzzPlainTags(f *testing.F) {
	f.Add(`<row r="1" spans="1:2"><c r="A1" t="s"><v>17</v></c><c r="B1" s="2"/></row>`)
	f.Add(`<a><x:t xml:space="preserve"> a&amp;b
</x:t><!-- c --><t>ü<![CDATA[<]]>]]></t>`)
	f.Add(`<a></a><b c=d></b><e f="g"h="i"></e j="k"><></>`)

	f.Fuzz(func(t *testing.T, text string) {
		tags := func(next func(*sheetDecoder) (tag, error)) (all []string) {
			d := newSheetDecoder(strings.NewReader(text))
			for t, err := next(d); err == nil; t, err = next(d) {
				all = append(all, fmt.Sprintf("%q %v", d.text, t))
			}
			return all
		}
		if diff := cmp.Diff(tags((*sheetDecoder).nextAny), tags((*sheetDecoder).next)); diff != "" {
			t.Errorf("tags of %q (-encoding/xml +shortcut):\n%s", text, diff)
		}
	})
}
