package main

import (
	"encoding/json"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/prebid/openrtb/v20/openrtb2"
)

// uses is a set of permitted uses of personal data by bidders.
type uses uint8

const (
	personalize uses = 1 << iota // select ads based on a profile
	measure                      // count ad impressions and clicks
	locate                       // use the precise location

	everything = personalize | measure | locate
)

// Categories of personal data, as shown in reports.
const (
	kindIDs        = "ids"
	kindCookies    = "cookies"
	kindProfile    = "profile" // age, gender, interests
	kindLocation   = "location"
	kindIPAddress  = "IP address"
	kindExtensions = "extensions"
)

// personalField is a field of a bid request that holds personal data.
type personalField struct {
	path  string // JSON path; "*.ext" matches any ext field that isn't listed explicitly
	kind  string
	needs uses // all of these uses must be allowed
	// shorten reduces a value to the part that may be shared without permission. If shorten is nil,
	// the whole field is removed.
	shorten func(string) string
}

// personalData lists the bid request fields that hold personal data, and the permission that each
// requires. testdata/not_personal.txt lists all other fields. A test fails if a field is in neither
// list, for example after an OpenRTB upgrade.
var personalData = []personalField{
	{"user.id", kindIDs, personalize, nil},
	{"user.buyeruid", kindIDs, personalize, nil},
	{"user.eids", kindIDs, personalize, nil},
	{"device.ifa", kindIDs, personalize, nil},
	{"device.didsha1", kindIDs, personalize, nil},
	{"device.didmd5", kindIDs, personalize, nil},
	{"device.dpidsha1", kindIDs, personalize, nil},
	{"device.dpidmd5", kindIDs, personalize, nil},
	{"device.macsha1", kindIDs, personalize, nil},
	{"device.macmd5", kindIDs, personalize, nil},

	// user.customdata holds bidder data from the exchange's cookie.
	{"user.customdata", kindCookies, personalize, nil},

	{"user.yob", kindProfile, personalize, nil},
	{"user.gender", kindProfile, personalize, nil},
	{"user.keywords", kindProfile, personalize, nil},
	{"user.kwarray", kindProfile, personalize, nil},
	{"user.data", kindProfile, personalize, nil},
	{"site.search", kindProfile, personalize, nil},
	{"site.page", kindProfile, personalize, withoutQuery}, // queries may hold names and ids
	{"site.ref", kindProfile, personalize, withoutQuery},
	{"site.content.url", kindProfile, personalize, withoutQuery},
	{"app.content.url", kindProfile, personalize, withoutQuery},
	{"app.storeurl", kindProfile, personalize, withoutQuery},

	{"user.geo", kindLocation, locate, nil}, // home location
	{"device.geo.lat", kindLocation, locate, nil},
	{"device.geo.lon", kindLocation, locate, nil},
	{"device.geo.accuracy", kindLocation, locate, nil},
	{"device.geo.lastfix", kindLocation, locate, nil},
	{"device.geo.zip", kindLocation, locate, nil},

	{"device.ip", kindIPAddress, measure, network},
	{"device.ipv6", kindIPAddress, measure, network},

	{"user.ext", kindExtensions, everything, onlySignals},
	{"device.ext", kindExtensions, everything, onlySignals},
	{"regs.ext", kindExtensions, everything, onlySignals},
	{"*.ext", kindExtensions, everything, nil}, // exchange-specific, so it may hold anything
}

// withoutQuery returns the address of a page without its query and fragment.
func withoutQuery(address string) string {
	if end := strings.IndexAny(address, "?#"); end >= 0 {
		return address[:end]
	}
	return address
}

// network truncates an IP address to its /24 (IPv4) or /48 (IPv6) prefix. It detects the address
// family, because some exchanges put IPv6 addresses in device.ip.
func network(address string) string {
	ip, err := netip.ParseAddr(address)
	if err != nil {
		return ""
	}
	ip = ip.Unmap().WithZone("")
	if sixToFour := netip.MustParsePrefix("2002::/16"); sixToFour.Contains(ip) {
		return "" // a 6to4 prefix embeds the full IPv4 address
	}
	bits := 48
	if ip.Is4() {
		bits = 24
	}
	return netip.PrefixFrom(ip, bits).Masked().Addr().String()
}

// onlySignals reduces an extension to its privacy signals, because bidders must see opt-outs.
func onlySignals(ext string) string {
	var signals struct {
		Consent   string          `json:"consent,omitempty"`
		ATTS      json.RawMessage `json:"atts,omitempty"`
		GDPR      json.RawMessage `json:"gdpr,omitempty"`
		USPrivacy string          `json:"us_privacy,omitempty"`
		GPP       string          `json:"gpp,omitempty"`
		GPPSID    []int8          `json:"gpp_sid,omitempty"`
		GPC       json.RawMessage `json:"gpc,omitempty"`
		Minors    json.RawMessage `json:"s22580,omitempty"` // the page is for minors
	}
	if err := json.Unmarshal([]byte(ext), &signals); err != nil {
		return ""
	}

	// Drop values that are too long to be a flag, because they may contain personal data.
	const longest = len(`"false"`)
	for _, flag := range []*json.RawMessage{
		&signals.ATTS, &signals.GDPR, &signals.GPC, &signals.Minors,
	} {
		if len(*flag) > longest {
			*flag = nil
		}
	}

	text, err := json.Marshal(signals)
	if err != nil || string(text) == "{}" {
		return ""
	}
	return string(text)
}

// node is an element in the tree of bid request fields that contain personal data.
type node struct {
	index  int
	data   *personalField // set for leaf nodes only
	fields []node         // child nodes, if the field is an object
}

// personalNodes is the tree of bid request fields that contain personal data.
var personalNodes = nodesOf(reflect.TypeFor[openrtb2.BidRequest](), "")

// nodesOf builds the tree of personal data fields for type t, following pointers and slices.
func nodesOf(t reflect.Type, path string) (nodes []node) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return nil
	}

	for i := range t.NumField() {
		name, _, _ := strings.Cut(t.Field(i).Tag.Get("json"), ",")
		n := node{index: i, data: personalFieldAt(path + name)}
		if n.data == nil {
			n.fields = nodesOf(t.Field(i).Type, path+name+".")
		}
		if n.data != nil || n.fields != nil {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

func personalFieldAt(path string) *personalField {
	last := "*." + path[strings.LastIndexByte(path, '.')+1:]
	for i := range personalData {
		if personalData[i].path == path || personalData[i].path == last {
			return &personalData[i]
		}
	}
	return nil
}

// strip returns a copy of r without the disallowed personal data, and the kinds of data that
// remain. It doesn't modify r, because other bidders may be allowed more.
func strip(r *openrtb2.BidRequest, allowed uses) (stripped *openrtb2.BidRequest, kept []string) {
	s := stripper{allowed, []string{}}
	s.strip(reflect.ValueOf(&r).Elem(), personalNodes)
	return r, s.kept
}

type stripper struct {
	allowed uses
	kept    []string
}

// strip replaces an object or a list of objects with a copy that omits the personal data.
func (s *stripper) strip(v reflect.Value, nodes []node) {
	switch {
	case v.Kind() == reflect.Struct:
		for i := range nodes {
			s.stripField(v.Field(nodes[i].index), &nodes[i])
		}
	case v.IsNil():
	case v.Kind() == reflect.Pointer:
		copied := reflect.New(v.Type().Elem())
		copied.Elem().Set(v.Elem())
		s.strip(copied.Elem(), nodes)
		v.Set(copied)
	default:
		copied := reflect.MakeSlice(v.Type(), v.Len(), v.Len())
		reflect.Copy(copied, v)
		for i := range v.Len() {
			s.strip(copied.Index(i), nodes)
		}
		v.Set(copied)
	}
}

func (s *stripper) stripField(field reflect.Value, n *node) {
	switch {
	case n.data == nil:
		s.strip(field, n.fields)
	case field.IsZero():
	case s.allowed&n.data.needs == n.data.needs:
		if !slices.Contains(s.kept, n.data.kind) {
			s.kept = append(s.kept, n.data.kind)
		}
	case n.data.shorten != nil:
		text := field.Convert(reflect.TypeFor[string]()).String()
		field.Set(reflect.ValueOf(n.data.shorten(text)).Convert(field.Type()))
	default:
		field.SetZero()
	}
}
