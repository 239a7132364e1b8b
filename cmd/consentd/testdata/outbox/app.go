// This program is the application around the Go outbox, or with a server's address its worker.
package main

import (
	"bufio"
	"context"
	"database/sql"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/examples/packages/go/outbox"
	_ "modernc.org/sqlite"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	db := must(sql.Open("sqlite", "shop.db?_pragma=busy_timeout(5000)"))
	must(db.Exec(outbox.Schema))
	if len(os.Args) > 1 {
		outbox.Run(ctx, db, must(client.Dial(ctx, os.Args[1], client.WithoutWaiting())))
	}

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Split(lines.Text(), " ")
		choices := map[string]bool{}
		for _, word := range words[1:] {
			name, yes, _ := strings.Cut(word, "=")
			choices[name] = yes == "true"
		}
		if len(choices) > 0 {
			must(0, outbox.Store(ctx, db, words[0], choices))
		}

		for name, yes := range must(outbox.Pending(ctx, db, words[0])) {
			fmt.Printf("%s=%t ", name, yes)
		}
		fmt.Println()
	}
}
