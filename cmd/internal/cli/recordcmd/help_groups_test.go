package recordcmd

import (
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
)

func TestHelpBeginsWithTheFourVerbs(t *testing.T) {
	record := NewCommand(new(cli.Context))

	var first []string
	for _, command := range record.Commands() {
		switch command.GroupID {
		case "":
			t.Errorf("record %s has an empty GroupID, want a help group", command.Name())
		case record.Groups()[0].ID:
			first = append(first, command.Name())
		}
	}

	slices.Sort(first)
	if want := []string{"erase", "grant", "object", "withdraw"}; !slices.Equal(first, want) {
		t.Errorf("commands in the first help group = %v, want %v", first, want)
	}
}

func TestUsageOffersKeysOnlyIfThereAreAny(t *testing.T) {
	for _, command := range NewCommand(new(cli.Context)).Commands() {
		offersKeys := strings.Contains(command.Use, "key=value")
		listsKeys := strings.Contains(command.Long, "Details, as key=value")
		if offersKeys != listsKeys {
			t.Errorf("usage = %q, help = %q, want key=value in both or neither",
				command.Use, command.Long)
		}
	}
}
