// Quickstart asks the consentd at CONSENTD_ADDR which ad a visitor may get. docs/quickstart.md
// starts the servers for it.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/consentd/consentd/client"
)

func main() {
	// All requests share one client.
	c, err := client.Dial(context.Background(), os.Getenv("CONSENTD_ADDR"))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	fmt.Println(chooseAd(context.Background(), c, "visitor-1"))
}

// chooseAd runs for each request.
func chooseAd(ctx context.Context, c *client.Client, visitor string) string {
	// No answer within 20 ms is a denial.
	ctx, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
	defer cancel()

	if c.Allowed(ctx, visitor, "ad_personalization") {
		return "personalized ad"
	}
	return "contextual ad"
}
