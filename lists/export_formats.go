package lists

import (
	_ "embed"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/consentd/consentd/internal/table/colname"
	"go.yaml.in/yaml/v3"
)

// tool describes a mailing tool's export format. tools.yaml documents the fields.
type tool struct {
	Name                   string
	Headers                []string
	Address, Entry         string
	Columns                map[string]columnRole
	Others                 string
	Statuses               map[string]status
	MonthFirst             bool `yaml:"month_first"`
	UTC                    bool
	HasCustomers           bool `yaml:"has_customers"`
	LastChangeCoversStatus bool `yaml:"changes_with_status"`
	IsAddressBook          bool `yaml:"is_address_book"`
}

//go:embed tools.yaml
var toolTable []byte

// tools returns the export formats of the known mailing tools, such as Mailchimp.
var tools = sync.OnceValue(func() (all []tool) {
	if err := yaml.Unmarshal(toolTable, &all); err != nil {
		panic(err)
	}
	return all
})

// UnmarshalText parses a role name from roleMeanings.
func (r *columnRole) UnmarshalText(name []byte) error {
	for role, meaning := range roleMeanings {
		if meaning == string(name) {
			*r = role
			return nil
		}
	}
	return fmt.Errorf("unknown role %q", name)
}

// UnmarshalText reads one of statusNames.
func (s *status) UnmarshalText(name []byte) (err error) {
	if *s = statusNames[string(name)]; *s == statusMissing {
		err = fmt.Errorf("unknown status %q", name)
	}
	return err
}

// ownerColumns lists glob patterns for the names of common free-text columns.
const ownerColumns = "*note *notes comment comments memo description customfield* extra* misc"

// toolColumns lists glob patterns for common columns in mailing tools' exports that are unrelated
// to consent.
const toolColumns = ownerColumns + " tag tags taglist label labels list lists emaillists segment " +
	"segments group groups category categories metadata " +
	"utm* *ip ip*address *host *rate *count *score *code *timezone *source* " +
	"*domain *owner *edby number* total* average* *url* first*active last* recent* time*seen " +
	"organization associatedcompany jobtitle zipcode zip extid foreignid linkedin twitter skypeid " +
	"mailingstreet mailingcity mailingstate* mailingzip* mailingcountry message adtracking"

// auditColumns are the columns that consentd audit adds to a list. They only reflect stored
// records, so they are never read as consents or opt-outs.
var auditColumns = []string{"decision", "reason", "basis", "obligations", "failedconditions",
	"remedy", "advice"}

// detectTool identifies the mailing tool that exported a file from the file's header. It returns
// the zero value if none matches.
func detectTool(header []string) tool {
	folded := make([]string, len(header))
	for i, name := range header {
		folded[i] = colname.Fold(name)
	}
	for _, t := range tools() {
		for _, group := range t.Headers {
			isMissing := func(mark string) bool { return !slices.Contains(folded, colname.Fold(mark)) }
			if !slices.ContainsFunc(strings.Fields(group), isMissing) {
				return t
			}
		}
	}
	return tool{}
}

// roleOf returns what a column means in this mailing tool's exports. isOwn is set if that meaning
// is certain, rather than a guess from the column's name.
func (t tool) roleOf(name string) (role columnRole, isOwn bool) {
	folded := colname.Fold(name)
	if role, known := t.Columns[folded]; known {
		return role, true
	}
	if matchesName(t.Others, folded) {
		return roleOther, true
	}
	role = roleOfName(name)
	p := parseName(name)
	isTool := t.Name != "" && !t.IsAddressBook
	isNeutral := role == roleUnclear &&
		!p.has(denialWords|endedWord|notWord|limitWord|wishWord|allowWord)
	if isTool && isNeutral && matchesName(toolColumns, folded) {
		return roleOther, false // not definitive: a custom column may have the same name
	}
	return role, t.Name != "" && role == roleOther
}

// matchesName reports whether a folded name matches one of the space-separated glob patterns in
// list.
func matchesName(list, folded string) bool {
	return slices.ContainsFunc(strings.Fields(colname.Umlauts.Replace(list)), func(own string) bool {
		isOne, _ := path.Match(own, folded)
		return isOne
	})
}
