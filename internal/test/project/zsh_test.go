package project_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

var (
	// codeBlock matches a fenced block, with its language and contents, or an indented block.
	codeBlock = regexp.MustCompile("(?m)^ *```(.*)\n((?:.*\n)*?) *```$|^\n((?:    .*\n)+)")

	// commandLine tells commands from the diagrams, output and Go code in blocks without a
	// language. A block that uses none of these programs needs the language sh to be checked.
	commandLine = regexp.MustCompile(`(?m)^ *(?:\$ |\w+=|(?:\.|bin|tools|\.ci)/|(?:apt|cat|cd|` +
		`composer|consentd|consentd-sidecar|cp|curl|docker|echo|export|gh|git|go|grpcurl|helm|` +
		`java|kubectl|make|mkdir|mvn|new_ca|node|npm|openssl|php|pip|printf|psql|python3|scp|` +
		`sed|skopeo|sudo|systemctl)[\s;])`)

	quotedText = regexp.MustCompile(`(?s)\\.|'[^']*'|"(?:\\.|[^"\\])*"`)
)

// zshHazards lists what an interactive zsh with default options treats differently than a script.
var zshHazards = []struct {
	pattern        *regexp.Regexp
	inDoubleQuotes bool
	remedy         string
}{
	{regexp.MustCompile(`(^|[\s;])#.*`), false, "move the comment to the text"},
	{regexp.MustCompile(`[\w/]\?|\w\[\w[\w,]*\]|(=|://)\S*[*\[]`), false, "quote the glob"},
	{regexp.MustCompile(`<\w[\w-]*>`), false, "write the placeholder in capitals"},
	{regexp.MustCompile(`(?m)^ *\$ `), false, "remove the prompt"},
	{regexp.MustCompile(`(?m)(^|;|export) *(path|status)=`), false, "rename the variable"},
	{regexp.MustCompile(`\bread -\w*p`), false, "print the prompt with printf"},
	{regexp.MustCompile(`(?m)(^|[;&|]) *(set -\w*e|exit\b)`), false, "chain the commands with &&"},
	{regexp.MustCompile(`\bin \$\w+`), false, "use an array, because zsh doesn't split words"},
	{regexp.MustCompile(`![\w!$/]`), true, "put the ! in single quotes"},
	{regexp.MustCompile(`\$\w+(:[a-zA-Z]|\[)`), true, "put the variable's name in braces"},
}

// shellBlocks returns the blocks of a Markdown page that contain shell commands.
func shellBlocks(page string) (blocks []string) {
	for _, match := range codeBlock.FindAllStringSubmatch(page, -1) {
		language, code := match[1], match[2]+match[3]
		isShell := slices.Contains([]string{"sh", "bash", "zsh", "shell", "console"}, language)
		if isShell || language == "" && commandLine.MatchString(code) {
			blocks = append(blocks, code)
		}
	}
	return blocks
}

// zshProblems returns each hazard in a page's commands, with its remedy.
func zshProblems(page string) (problems []string) {
	for _, block := range shellBlocks(page) {
		for _, hazard := range zshHazards {
			exposed := quotedText.ReplaceAllStringFunc(block, func(quoted string) string {
				if hazard.inDoubleQuotes && quoted[0] == '"' {
					return quoted
				}
				return "''"
			})
			for _, found := range hazard.pattern.FindAllString(exposed, -1) {
				problems = append(problems, strings.TrimSpace(found)+": "+hazard.remedy)
			}
		}
	}
	return problems
}

// TestCommandsCanBePastedIntoZsh checks all pages, because zsh is the default shell of macOS.
func TestCommandsCanBePastedIntoZsh(t *testing.T) {
	for _, name := range filesWithExtensions(t, ".md") {
		for _, problem := range zshProblems(readText(t, name)) {
			t.Errorf("%s: %s", name, problem)
		}
	}
}

// TestCommandsFitOnAScreen checks all pages, because a reader has to scroll to see the end of a
// long line, and may run it unread.
func TestCommandsFitOnAScreen(t *testing.T) {
	const maxLength = 160
	for _, name := range filesWithExtensions(t, ".md") {
		commands := strings.Join(shellBlocks(readText(t, name)), "")
		for line := range strings.SplitSeq(commands, "\n") {
			if length := utf8.RuneCountInString(line); length > maxLength {
				t.Errorf("%s: the line %.60q has %d characters, want at most %d: continue it "+
					"after a backslash", name, line, length, maxLength)
			}
		}
	}
}

func TestZshProblems(t *testing.T) {
	for code, want := range map[string]int{
		"    make demo  # builds":                     1,
		"    # Build it.\n    make":                   1,
		"```sh\nls # files\n```":                      1,
		"    curl localhost/a?b=c":                    1,
		"    pip install consentd[pandas]":            1,
		"    helm template --set hosts=*":             1,
		"    consentd check <id>":                     1,
		"    $ make":                                  1,
		"    path=/tmp":                               1,
		"    make; read -rp Name name":                1,
		"    set -eu\n    make || exit":               2,
		"    make; for id in $ids; do :; done":        1,
		`    echo "a!b" "$image:latest"`:              2,
		`    echo 'a!b # c?' "${image}:latest # [d]"`: 0,
		"    cp ./*.whl $host:/tmp && test ! -e a":    0,
		"    job: consentd # YAML":                    0,
		"```python\nif a:\n\n    b=1 # Python\n```":   0,
	} {
		if got := zshProblems("Run:\n\n" + code + "\n"); len(got) != want {
			t.Errorf("zshProblems(%q) = %q, want %d problems", code, got, want)
		}
	}
}
