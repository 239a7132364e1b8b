// Replay applies logs with the store of the last release, and prints the hash of each final state.
// It reads the logs from standard input. TestSameStateAsLastRelease builds it in the sources of
// that release, so it uses that release's API.
package main

import (
	"encoding/gob"
	"fmt"
	"log"
	"log/slog"
	"os"

	"github.com/consentd/consentd/internal/store"
)

func main() {
	var logs [][][]byte
	if err := gob.NewDecoder(os.Stdin).Decode(&logs); err != nil {
		log.Fatal(err)
	}

	for _, entries := range logs {
		if err := replay(entries); err != nil {
			log.Fatal(err)
		}
	}
}

func replay(entries [][]byte) error {
	s, err := store.Open(store.Options{Logger: slog.New(slog.DiscardHandler), Changes: 1024})
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if _, err := s.Apply(s.Applied()+1, entry); err != nil {
			return err
		}
	}

	sum, err := s.StateHash()
	if err != nil {
		return err
	}
	fmt.Printf("%x\n", sum)
	return s.Close()
}
