// Quickstart chooses an ad for a visitor, with a check at the server in CONSENTD_ADDR.
// docs/quickstart.md starts that server.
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
	ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()

	if c.Allowed(ctx, visitor, "ad_personalization") {
		return "personalized ad"
	}
	return "contextual ad" // denied, or consentd is unavailable
}
