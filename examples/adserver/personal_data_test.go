package main

import (
	"encoding/json"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prebid/openrtb/v20/openrtb2"
)

// These are the fields in the OpenRTB 2.6 specification that contain personal data.
const (
	idFields = "user.id user.buyeruid user.eids user.customdata device.ifa device.didsha1 " +
		"device.didmd5 device.dpidsha1 device.dpidmd5 device.macsha1 device.macmd5 "
	profileFields = "user.yob user.gender user.keywords user.kwarray user.data site.search " +
		"site.page site.ref site.content.url app.content.url app.storeurl "
	locationFields = "user.geo device.geo.lat device.geo.lon device.geo.accuracy " +
		"device.geo.lastfix device.geo.zip "
	addressFields = "device.ip device.ipv6 "
	allFields     = idFields + profileFields + locationFields + addressFields
)

// TestEachBidderGetsWhatItMay sends a request with every OpenRTB field set, and checks exactly
// which fields each of three bidders receives.
func TestEachBidderGetsWhatItMay(t *testing.T) {
	for _, test := range []struct{ consent, bidder, lost string }{
		{agreed, "all", ""},
		{agreed, "measurement", idFields + profileFields + locationFields},
		{agreed, "nothing", allFields},
		{withoutLocation, "all", locationFields},
		{withoutLocation, "measurement", idFields + profileFields + locationFields},
		{withoutLocation, "nothing", allFields},
	} {
		server := newServer(&fakeConsentd{vendors: map[uint32]uses{1: everything, 2: measure}},
			bidder{"all", 1}, bidder{"measurement", 2}, bidder{"nothing", 3})
		var got []byte
		server.send = func(request []byte, to []bidder) []openrtb2.SeatBid {
			if slices.ContainsFunc(to, func(b bidder) bool { return b.Name == test.bidder }) {
				got = request
			}
			return nil
		}
		r := everyField(t)
		r.User.Consent = test.consent
		r.Regs = &openrtb2.Regs{Ext: r.Regs.Ext} // an adult in the EU
		request := encode(t, r)
		send(t, server, "/openrtb2/auction", string(request))
		if diff := cmp.Diff(without(fieldsOf(t, request), test.lost), fieldsOf(t, got)); diff != "" {
			t.Errorf("request to bidder %q mismatch (-want +got):\n%s", test.bidder, diff)
		}
	}
}

// everyField returns a bid request with a value in every field.
func everyField(t *testing.T) *openrtb2.BidRequest {
	t.Helper()
	r := new(openrtb2.BidRequest)
	fill(t, reflect.ValueOf(r).Elem())
	r.Site.Page = "https://news.example/7?mail=anna@example.com#top"
	r.Site.Ref = "https://search.example/#q=knee+pain"
	r.Site.Content.URL = "https://video.example/7?user=anna"
	r.App.Content.URL, r.App.StoreURL = r.Site.Content.URL, "https://store.example/app?from=anna"
	r.Device.IP, r.Device.IPv6 = "192.0.2.77", "2001:db8:1:2:3:4:5:6"
	return r
}

func encode(t *testing.T, r *openrtb2.BidRequest) []byte {
	t.Helper()
	text, err := json.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// without removes the fields listed in lost, but keeps the truncated URLs and IP addresses that
// need no permission. If lost isn't empty, it also removes extensions, except inside fields that
// are kept or removed as a whole.
func without(fields map[string]any, lost string) map[string]any {
	parts := map[string]string{
		"site.page": "https://news.example/7", "site.ref": "https://search.example/",
		"site.content.url": "https://video.example/7", "app.content.url": "https://video.example/7",
		"app.storeurl": "https://store.example/app",
		"device.ip":    "192.0.2.0", "device.ipv6": "2001:db8:1::",
	}
	for path := range strings.FieldsSeq(lost) {
		maps.DeleteFunc(fields, func(field string, _ any) bool {
			return strings.HasPrefix(field, path+".") || strings.Contains("."+field, ".ext.") &&
				!hasAnyPrefix(field, "user.eids.", "user.data.")
		})
		if part, shortened := parts[path]; shortened {
			fields[path+"."] = part
		}
	}
	return fields
}

func hasAnyPrefix(text string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(text, p) })
}

// fieldsOf flattens a JSON object into a map keyed by path, such as "imp.banner.w.". An extension
// counts as a single field.
func fieldsOf(t *testing.T, text []byte) map[string]any {
	t.Helper()
	var object any
	if err := json.Unmarshal(text, &object); err != nil {
		t.Fatal(err)
	}
	fields := map[string]any{}
	var visit func(path string, v any)
	visit = func(path string, v any) {
		object, isObject := v.(map[string]any)
		list, isList := v.([]any)
		switch {
		case isObject && !strings.HasSuffix("."+path, ".ext."):
			for name, field := range object {
				visit(path+name+".", field)
			}
		case isList:
			for _, element := range list {
				visit(path, element)
			}
		default:
			fields[path] = v
		}
	}
	visit("", object)
	return fields
}

// fill recursively sets every field of v to a non-zero value.
func fill(t *testing.T, v reflect.Value) {
	t.Helper()
	switch kind := v.Kind(); {
	case v.Type() == reflect.TypeFor[json.RawMessage]():
		v.SetBytes([]byte(`{"email":"anna@example.com"}`))
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(t, v.Elem())
	case kind == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(t, v.Index(0))
	case kind == reflect.Struct:
		for i := range v.NumField() {
			fill(t, v.Field(i))
		}
	case kind == reflect.String:
		v.SetString("x")
	case v.CanInt():
		v.SetInt(1)
	case v.CanFloat():
		v.SetFloat(1)
	default:
		t.Fatalf("fill: unsupported type %s", v.Type())
	}
}

func TestPartsThatNeedNoPermission(t *testing.T) {
	for _, test := range []struct {
		shorten     func(string) string
		value, part string
	}{
		{withoutQuery, "https://news.example/7?mail=anna@example.com#top", "https://news.example/7"},
		{withoutQuery, "https://search.example/#q=knee+pain", "https://search.example/"},
		{network, "192.0.2.77", "192.0.2.0"},
		{network, "::ffff:192.0.2.77", "192.0.2.0"},
		{network, "2001:db8:1:2::5", "2001:db8:1::"},
		{network, "fe80::1%eth0", "fe80::"},
		{network, "2002:c000:24d::1", ""}, // 6to4 address that embeds 192.0.2.77
		{network, "192.0.2.77:8080", ""},
		{onlySignals, `{"consent":"C","email":"anna@example.com"}`, `{"consent":"C"}`},
		{onlySignals, `{"atts":2,"email":"anna@example.com"}`, `{"atts":2}`},
		{onlySignals, `{"email":"anna@example.com"}`, ""},
	} {
		if got := test.shorten(test.value); got != test.part {
			t.Errorf("shorten(%q) = %q, want %q", test.value, got, test.part)
		}
	}
}

// TestFieldsAreClassified detects fields added by a new OpenRTB version. Such fields may contain
// IDs, and would be forwarded to bidders regardless of consent.
func TestFieldsAreClassified(t *testing.T) {
	text, err := os.ReadFile("testdata/not_personal.txt")
	if err != nil {
		t.Fatal(err)
	}
	listed := map[string]bool{}
	for line := range strings.Lines(string(text)) {
		object, fields, _ := strings.Cut(line, ": ")
		for _, field := range strings.Fields(fields) {
			listed[object+"."+field] = true
		}
	}
	request := everyField(t)
	stripped, _ := strip(request, 0)
	all, seen := fieldsOf(t, encode(t, request)), map[string]bool{}
	for path, value := range fieldsOf(t, encode(t, stripped)) {
		if !cmp.Equal(value, all[path]) {
			continue // truncated personal data
		}
		name := strings.TrimSuffix(path, ".")
		if !hasAnyPrefix(name, "user.", "device.") {
			// Other object types, such as banner, appear under several paths, so keep only the last
			// two path elements.
			parts := strings.Split("request."+name, ".")
			name = strings.Join(parts[len(parts)-2:], ".")
		}
		seen[name] = true
		if !listed[name] {
			t.Errorf("field %s is unclassified: add it to personalData if it identifies or "+
				"describes a person, or add %s to testdata/not_personal.txt", path, name)
		}
	}
	for name := range listed {
		if !seen[name] {
			t.Errorf("testdata/not_personal.txt lists %s, which is personal data or doesn't exist",
				name)
		}
	}
}
