package enumerate

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

const (
	maxSteps = 9
	maxIDs   = 3
)

var idNames = [maxIDs]string{"a", "b", "c"}

// choice identifies one step: an index into the topic's alphabet, and the earlier step that its "#"
// refers to.
type choice struct{ letter, target uint8 }

// history is a sequence of choices. It contains no pointers, so the garbage collector doesn't scan
// maps of histories.
type history struct {
	length  uint8
	choices [maxSteps]choice
}

func (h history) with(c choice) history {
	h.choices[h.length] = c
	h.length++
	return h
}

func (h history) prefix(length int) history {
	clear(h.choices[length:])
	h.length = uint8(length)
	return h
}

// without returns h with one step removed. It returns false if a later step refers to that step.
func (t *topic) without(h history, gone int) (rest history, ok bool) {
	for i, c := range h.choices[:h.length] {
		switch l := t.letters[c.letter]; {
		case i == gone:
			continue
		case l.hasTarget && int(c.target) == gone && !l.is("restore"):
			return history{}, false
		case l.hasTarget && int(c.target) > gone:
			c.target--
		}
		rest = rest.with(c)
	}
	return rest, true
}

// format returns a history in the short notation: "forms: grant a; withdraw a; nightly#1".
func (t *topic) format(h history) string {
	var steps []string
	for _, c := range h.choices[:h.length] {
		number := fmt.Sprint("#", c.target+1)
		steps = append(steps, strings.Replace(t.letters[c.letter].text, "#", number, 1))
	}
	return t.name + ": " + strings.Join(steps, "; ")
}

var stepNumber = regexp.MustCompile(`#[1-9]`)

// parseHistory parses the short notation, and returns a topic whose alphabet contains only that
// history's steps. The optional prefix before the colon is either a topic name or a list of
// policies and options.
func parseHistory(text string) (*topic, history, error) {
	name, steps, hasName := strings.Cut(text, ":")
	if !hasName {
		name, steps = "consent doi customer either interest profile once contract past", text
	}

	spec := topicSpec{name: name, settings: name}
	for _, named := range topics {
		if named.name == name {
			spec.settings = named.settings
		}
	}

	var h history
	var letters []string
	for written := range strings.SplitSeq(steps, ";") {
		if h.length == maxSteps {
			return nil, h, fmt.Errorf("more than %d steps in %q", maxSteps, text)
		}

		plain := stepNumber.ReplaceAllString(strings.TrimSpace(written), "#")
		if !slices.Contains(letters, plain) {
			letters = append(letters, plain)
		}

		c := choice{letter: uint8(slices.Index(letters, plain))}
		if number := stepNumber.FindString(written); number != "" {
			c.target = number[1] - '1'
		}
		h = h.with(c)
	}

	spec.length = int(h.length)
	spec.alphabet = strings.Join(letters, ",")
	t, err := newTopic(spec)
	if err != nil {
		return nil, h, err
	}
	if told, ok := t.tell(nil, h); !ok {
		return nil, h, fmt.Errorf("step %d of %q can't follow the steps before it", len(told)+1, text)
	}
	return t, h, nil
}
