package cli

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/spf13/cobra"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// CheckFlags are the optional parameters of a check.
type CheckFlags struct {
	atLeast         string
	fullyConsistent bool
	Business        bool
	SimilarGoods    bool
	At              *timestamppb.Timestamp // time of a historical check; nil for now
	Also            []string               // the person's aliases
	Signals         *consentv1.Signals     // nil if there are none
}

// AddConsistency adds --at-least and --fully-consistent.
func (q *CheckFlags) AddConsistency(cmd *cobra.Command) {
	cmd.Flags().StringVar(&q.atLeast, "at-least", "",
		"read data that is at least as new as this `REVISION`, such as one printed by 'record' "+
			"(read-your-writes)")
	cmd.Flags().BoolVar(&q.fullyConsistent, "fully-consistent", false,
		"read data that includes every write acknowledged before the request")
	cmd.MarkFlagsMutuallyExclusive("at-least", "fully-consistent")
}

// AddSubject adds --business and --similar-goods.
func (q *CheckFlags) AddSubject(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&q.Business, "business", false,
		"treat the person as a business rather than a consumer (Sec. 7(2) no. 1 UWG)")
	q.AddSimilarGoods(cmd)
}

// AddSimilarGoods adds --similar-goods.
func (q *CheckFlags) AddSimilarGoods(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&q.SimilarGoods, "similar-goods", false,
		"declare that the advertised goods are similar to those the customer bought (Sec. 7(3) "+
			"no. 2 UWG)")
}

// Question builds the check request for a subject, without a permission.
func (q *CheckFlags) Question(subject string) (client.Question, error) {
	revision, err := consent.ParseRevision(q.atLeast)
	if err != nil {
		err = UsageErrorf("--at-least: %w", err)
	}
	return client.Question{
		Subject:      subject,
		SubjectType:  consent.SubjectType(q.SubjectType()),
		SimilarGoods: q.SimilarGoods,
		AlsoKnownAs:  client.NewIDs(q.Also...),
		Consistency:  consent.Consistency{AtLeast: revision, Full: q.fullyConsistent},
		Signals:      wire.SignalsOf(q.Signals),
	}, err
}

// Consistency returns the required freshness, or nil for the default.
func (q *CheckFlags) Consistency() *consentv1.Consistency {
	switch {
	case q.atLeast != "":
		return AtLeast(q.atLeast)
	case q.fullyConsistent:
		return FullyConsistent()
	}
	return nil
}

// SubjectType returns whether the subject is a consumer or a business.
func (q *CheckFlags) SubjectType() consentv1.SubjectType {
	if q.Business {
		return consentv1.SubjectType_SUBJECT_TYPE_BUSINESS
	}
	return consentv1.SubjectType_SUBJECT_TYPE_UNSPECIFIED
}

// AtLeast returns a consistency level that requires the given revision or later.
func AtLeast(revision string) *consentv1.Consistency {
	return &consentv1.Consistency{Requirement: &consentv1.Consistency_AtLeast{AtLeast: revision}}
}

// FullyConsistent returns a consistency level that reflects all writes acknowledged before the
// call.
func FullyConsistent() *consentv1.Consistency {
	return &consentv1.Consistency{
		Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
	}
}

// SignalFlags holds the privacy signal flags: consent strings, GPC and vendors.
type SignalFlags struct {
	tcString, gpp string
	gppSID        []int32 // applicable GPP section ids
	gpc           bool
	vendors       []uint32 // Global Vendor List ids
}

// Add adds the signal flags and --vendor.
func (f *SignalFlags) Add(cmd *cobra.Command) {
	f.AddChoices(cmd)
	AddVendorFlag(cmd, &f.vendors,
		"TCF `VENDORS` to check in the consent string, such as 12,755; all are denied if the "+
			"policy's own vendor is denied; repeatable")
}

// AddVendorFlag adds --vendor, which takes Global Vendor List ids.
func AddVendorFlag(cmd *cobra.Command, ids *[]uint32, usage string) {
	cmd.Flags().Func("vendor", usage, func(text string) error {
		for id := range strings.SplitSeq(text, ",") {
			number, err := strconv.ParseUint(strings.TrimSpace(id), 10, 16)
			if err != nil || number == 0 {
				return fmt.Errorf("invalid vendor id %q: use ids from the Global Vendor List, "+
					"such as 12,755", id)
			}
			*ids = append(*ids, uint32(number))
		}
		return nil
	})
}

// SignalFlagNames returns the flag names for a set of signals, such as "--tc-string, --gpc".
func SignalFlagNames(set wire.SignalSet) string {
	return "--" + strings.NewReplacer("_", "-", ", ", ", --").Replace(set.String())
}

// AddChoices adds the flags for consent strings and Global Privacy Control.
func (f *SignalFlags) AddChoices(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&f.gpc, "gpc", false,
		"the browser sent the Global Privacy Control header (Sec-GPC: 1)")
	flags.StringVar(&f.tcString, "tc-string", "",
		"`TEXT` of an IAB TCF consent string, or - for standard input")
	flags.StringVar(&f.gpp, "gpp", "",
		"`TEXT` of an IAB GPP string, which can carry US opt-outs (CCPA), or - for standard input")
	flags.Func("gpp-sid", "applicable `SECTIONS` of the GPP string, such as 2,7 (default: all)",
		func(text string) error {
			// Section ids are comma-separated in URLs, and underscore-separated in apps.
			ids := strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(",_ ", r) })
			if len(ids) == 0 {
				return errors.New("no sections: omit the flag if all apply")
			}
			for _, id := range ids {
				number, err := strconv.ParseInt(id, 10, 32)
				if err != nil {
					return fmt.Errorf("invalid section %q: use numbers, such as 2,7", id)
				}
				f.gppSID = append(f.gppSID, int32(number))
			}
			return nil
		})
}

// Signals returns the signals set by the flags, or nil if there are none. A value of "-" is read
// from standard input.
func (f *SignalFlags) Signals(c *Context, cmd *cobra.Command) (*consentv1.Signals, error) {
	if f.tcString == "-" && f.gpp == "-" {
		return nil, UsageErrorf("only one of --tc-string and --gpp can be read from standard input")
	}
	if err := readConsentString(c, cmd, "tc-string", &f.tcString); err != nil {
		return nil, err
	}
	if err := readConsentString(c, cmd, "gpp", &f.gpp); err != nil {
		return nil, err
	}
	// --gpp-sid -1 means that no GPP section applies, so it is valid without --gpp.
	noSectionApplies := slices.Equal(f.gppSID, []int32{-1})
	if len(f.gppSID) > 0 && f.gpp == "" && !noSectionApplies {
		return nil, UsageErrorf("--gpp-sid requires --gpp")
	}

	hasString := f.tcString != "" || f.gpp != ""
	if !hasString && !f.gpc && len(f.vendors) == 0 {
		return nil, nil // nil means no signals
	}
	return &consentv1.Signals{
		TcString: f.tcString,
		Gpp:      f.gpp,
		GppSid:   f.gppSID,
		Gpc:      f.gpc,
		Vendors:  f.vendors,
	}, nil
}

// readConsentString normalizes a consent string flag in place, if it is set. It reads standard
// input if the value is "-", and trims quotes and whitespace.
func readConsentString(c *Context, cmd *cobra.Command, flag string, value *string) error {
	if !cmd.Flags().Changed(flag) {
		return nil
	}

	if *value == "-" {
		// Detect the encoding from the byte order mark that some editors and PowerShell write.
		decoded := transform.NewReader(c.Stdin, unicode.BOMOverride(transform.Nop))
		input, err := io.ReadAll(io.LimitReader(decoded, maxSignalBytes+1))
		if err != nil {
			return fmt.Errorf("--%s: %w", flag, err)
		}
		if len(input) > maxSignalBytes {
			return fmt.Errorf("--%s: standard input exceeds the 8 KiB limit for consent strings",
				flag)
		}
		*value = string(input)
	}

	const quotes = "\"' \t\r\n\ufeff"
	*value = strings.Trim(*value, quotes)

	// Reject an empty string, because the caller assumes that it carries the person's choice.
	if *value == "" {
		return UsageErrorf("--%s: the string is empty: omit the flag if there is none", flag)
	}
	return nil
}

const maxSignalBytes = 8 << 10 // the longest known strings are about 2 KiB
