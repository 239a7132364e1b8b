package record

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
)

func TestHelpBeginsWithTheFourVerbs(t *testing.T) {
	record := NewCommand(new(cli.Context))

	var first []string
	for _, command := range record.Commands() {
		switch command.GroupID {
		case "":
			t.Errorf("%s is in no section of the help", command.Name())
		case record.Groups()[0].ID:
			first = append(first, command.Name())
		}
	}

	slices.Sort(first)
	if want := []string{"erase", "grant", "object", "withdraw"}; !slices.Equal(first, want) {
		t.Errorf("the help begins with %v, want %v", first, want)
	}
}
