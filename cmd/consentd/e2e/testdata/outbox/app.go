// This program is the application around the Go outbox, or with a server's address its worker.
package main

import (
	"bufio"
	"context"
	"database/sql"
	"fmt"
	"log"
	"os"
	"strconv"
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
		token := client.WithTokenFile(os.Getenv("CONSENTD_TOKEN_FILE"))
		outbox.Run(ctx, db, must(client.Dial(ctx, os.Args[1], token, client.WithoutWaiting())))
	}

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Split(lines.Text(), " ")
		choices := map[string]bool{}
		for _, word := range words[3:] {
			name, yes, _ := strings.Cut(word, "=")
			choices[name] = yes == "true"
		}
		page := client.FormOptions{
			NoticeVersion: uint32(must(strconv.Atoi(words[1]))), Token: words[2],
		}
		if len(choices) > 0 && outbox.StoreWithOptions(ctx, db, words[0], choices, page) != nil {
			fmt.Print("rejected ")
		}

		for name, yes := range must(outbox.Pending(ctx, db, words[0])) {
			fmt.Printf("%s=%t ", name, yes)
		}
		fmt.Println()
	}
}
