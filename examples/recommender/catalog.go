package main

import "hash/crc32"

// page is the shop's response to a visitor.
type page struct {
	Title    string   `json:"title"`
	Products []string `json:"products"`
	Ad       ad       `json:"ad"`
	Reasons  []string `json:"reasons,omitempty"` // one per permission
}

type ad struct {
	Kind string `json:"kind"`
	Text string `json:"text"`
}

// offer holds the products and the ad for one interest category.
type offer struct {
	products []string
	ad       string
}

var (
	interests = []offer{
		{[]string{"bike lamp", "panniers"}, "City bicycles, made to measure"},
		{[]string{"bread knife", "apron"}, "Cooking courses near you"},
		{[]string{"rucksack", "tent"}, "Night trains to the sea"},
	}
	everybody = offer{[]string{"mugs", "socks"}, "Books for the winter"}
)

// profileOf returns what a visitor is interested in. A real shop learns it from visits and orders.
func profileOf(visitor string) offer {
	return interests[crc32.ChecksumIEEE([]byte(visitor))%uint32(len(interests))]
}

// pageFor picks products and an ad. It reads the visitor's profile only for allowed purposes.
func pageFor(visitor string, allowed decision) page {
	p := page{
		Title:    "bestsellers",
		Products: everybody.products,
		Ad:       ad{"contextual", everybody.ad},
		Reasons:  allowed.reasons,
	}
	if allowed.products {
		p.Title = "recommended for you"
		p.Products = profileOf(visitor).products
	}
	if allowed.ad {
		p.Ad = ad{"personalized", profileOf(visitor).ad}
	}
	return p
}
