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
	personalize uses = 1 << iota // choose ads by a profile
	measure                      // count views of ads, and clicks
	locate                       // use the precise location

	everything = personalize | measure | locate
)

// The kinds of personal data, as reports name them.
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
	path  string // as in JSON; "*.ext" is the field ext of every object that no other row covers
	kind  string
	needs uses // all of these uses must be allowed
	// shorten returns the part that needs no permission. If it is nil, the field is removed.
	shorten func(string) string
}

// personalData lists the personal data of a bid request, and the permission that each field needs.
// The fields that aren't personal data are in testdata/not_personal.txt: a test finds fields that
// are in neither list, such as those of a new version of OpenRTB.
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

// network returns the network of an IP address: 24 bits of IPv4, 48 bits of IPv6. Some exchanges
// write IPv6 addresses to device.ip.
func network(address string) string {
	ip, err := netip.ParseAddr(address)
	if err != nil {
		return ""
	}
	ip = ip.Unmap().WithZone("")
	if sixToFour := netip.MustParsePrefix("2002::/16"); sixToFour.Contains(ip) {
		return "" // it contains an IPv4 address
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

	// A longer value isn't a flag, and may contain personal data.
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

// node is a field to visit in an object of a bid request.
type node struct {
	index  int
	data   *personalField // nil for an object that holds personal data
	fields []node         // children of that object
}

// personalNodes are the fields of a bid request that lead to personal data.
var personalNodes = nodesOf(reflect.TypeFor[openrtb2.BidRequest](), "")

// nodesOf returns the nodes of an object, or of the objects in a list.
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

// strip replaces an object, or a list of objects, by a copy without the personal data.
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
