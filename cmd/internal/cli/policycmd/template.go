package policycmd

import (
	"bytes"
	"embed"
	"maps"
	"slices"
	"strings"
	"text/template"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/spf13/cobra"
)

var (
	//go:embed marketing_law.yaml
	marketingLaw string
	//go:embed policy_template.yaml
	policyTemplate string
	// presets are minimal policies for common use cases. They require consent for every use that
	// needs it in at least one country.
	//go:embed presets
	presets embed.FS
)

var presetNames = []string{"ads", "recommendations", "newsletter", "shop", "quickstart"}

func newPolicyTemplateCommand(c *cli.Context) *cobra.Command {
	var countries []string
	var fallback, preset string
	cmd := &cobra.Command{
		Use:   "template",
		Short: "Print a starter policy for a use case or a set of countries",
		Long: `Print a starter policy. Use --for to get a minimal, consent-based policy for a
common use case. --for quickstart prints the policy of the manual's quickstart, with the
permissions recommendations/web and statistics.

Use --country to get a policy whose comments summarize what each country's advertising law allows,
and whether that summary was verified against the law. Have a lawyer review the lines that you
use.`,
		Example: `  consentd policy template --for quickstart > policy.yaml
  consentd policy template --for newsletter > policy.yaml
  consentd policy template --country DE,AT,FR > policy.yaml`,
		Args: cli.NoArguments,
		RunE: c.WrapRun(func(cmd *cobra.Command, _ []string) error {
			var document []byte
			var err error
			switch hasCountries := cmd.Flags().Changed("country"); {
			case preset == "" && !hasCountries:
				err = cli.UsageErrorf("missing --country: list your customers' countries, such "+
					"as DE,AT, or use --for %s", strings.Join(presetNames, ", "))
			case preset == "":
				document, err = newPolicyTemplate(countries, fallback)
			case hasCountries || fallback != "":
				err = cli.UsageErrorf("--for %s can't be combined with --country or --default: "+
					"presets are consent-based and country-independent", preset)
			case !slices.Contains(presetNames, preset):
				err = cli.UsageErrorf("invalid --for %q: choose from %s",
					preset, strings.Join(presetNames, ", "))
			default:
				document, err = presets.ReadFile("presets/" + preset + ".yaml")
			}

			if err != nil || c.Format == cli.FormatTable {
				return c.Write(document, err)
			}
			return c.Print(cli.Object{{Name: "document", Value: string(document)}}, nil)
		}),
	}

	cmd.Flags().StringSliceVar(&countries, "country", nil,
		"your customers' countries, such as `DE,AT`")
	cmd.Flags().StringVar(&fallback, "default", "",
		"`COUNTRY` whose law applies to people with no recorded country (default: the value of "+
			"--country if it names just one, otherwise none)")
	cmd.Flags().StringVar(&preset, "for", "", "use `CASE`: "+strings.Join(presetNames, ", "))
	return cmd
}

// countryLaw is one country's section of marketing_law.yaml.
type countryLaw struct {
	Code, Name string
	Age        string // age of consent, with its YAML comment
	Lines      string // marketing rules, indented for a policy
}

// countryLaws parses marketing_law.yaml into a map keyed by country code. An entry that only cites
// a law inherits the default rules at the top of the file, which require consent.
func countryLaws() map[string]countryLaw {
	laws := map[string]countryLaw{}
	paragraphs := strings.Split(strings.TrimSpace(marketingLaw), "\n\n")[1:]
	_, unchecked, _ := strings.Cut(paragraphs[0], "\n")
	for _, paragraph := range paragraphs[1:] {
		head, lines, _ := strings.Cut(paragraph, "\n")
		code, name, _ := strings.Cut(head, ": # ")
		age, lines, _ := strings.Cut(strings.TrimPrefix(lines, "  age_of_consent: "), "\n")
		if law, isUnchecked := strings.CutPrefix(lines, "  law: "); isUnchecked {
			lines = strings.ReplaceAll(unchecked, "LAW", law)
		}
		laws[code] = countryLaw{
			Code:  code,
			Name:  name,
			Age:   age,
			Lines: "    " + strings.ReplaceAll(lines, "\n", "\n    "),
		}
	}
	return laws
}

// templateData is the input for rendering policy_template.yaml.
type templateData struct {
	Countries []countryLaw
	Default   string
	Channels  []templateChannel // the newsletter's channels
}

// templateChannel is a channel and the legal bases that any selected country allows for it.
type templateChannel struct {
	Kind  string
	bases uint16 // bitmask indexed by consent.Basis
}

// Has reports whether any selected country allows the basis.
func (c templateChannel) Has(basis string) bool {
	b, _ := consent.ParseBasis(basis)
	return c.bases>>b&1 != 0
}

func newPolicyTemplate(countries []string, fallback string) ([]byte, error) {
	laws := countryLaws()
	var data templateData
	for _, name := range countries {
		law, found := laws[cli.CountryCode(strings.TrimSpace(name))]
		if !found {
			return nil, cli.UsageErrorf("no template for --country %q: choose from %s",
				name, strings.Join(slices.Sorted(maps.Keys(laws)), ", "))
		}
		if !slices.Contains(data.Countries, law) {
			data.Countries = append(data.Countries, law)
		}
	}
	if len(data.Countries) == 0 {
		return nil, cli.UsageErrorf("--country is empty: use codes such as DE,AT")
	}

	data.Default = cli.CountryCode(fallback)
	if data.Default == "" && len(data.Countries) == 1 {
		data.Default = data.Countries[0].Code
	}
	isDefault := func(law countryLaw) bool { return law.Code == data.Default }
	if data.Default != "" && !slices.ContainsFunc(data.Countries, isDefault) {
		return nil, cli.UsageErrorf("--default %s isn't among the countries: add it to --country",
			fallback)
	}

	if err := data.addChannels(); err != nil {
		return nil, err
	}
	return data.render()
}

// addChannels adds one channel per kind, with the legal bases that the selected countries allow.
func (d *templateData) addChannels() error {
	for _, kind := range []event.ChannelKind{event.KindEmail, event.KindSMS, event.KindPhone,
		event.KindPost} {
		d.Channels = append(d.Channels, templateChannel{Kind: kind.String()})
	}

	// Render and parse a consent-only policy first, to learn which other bases the countries allow.
	document, err := d.render()
	if err != nil {
		return err
	}
	policy, err := rules.ParsePolicy(document)
	if err != nil {
		return err
	}

	for i := range d.Channels {
		channel := &d.Channels[i]
		for _, line := range policy.Permission("newsletter/" + channel.Kind).MarketingLaw {
			channel.bases |= line.Consumers | line.Businesses
		}
	}
	return nil
}

func (d *templateData) render() ([]byte, error) {
	var out bytes.Buffer
	err := template.Must(template.New("policy").Parse(policyTemplate)).Execute(&out, d)
	return out.Bytes(), err
}
