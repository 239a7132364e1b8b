package subjectid

import (
	"regexp"
	"strings"
)

// template matches unexpanded variables of template engines, ad servers and mailing tools, and
// stringified objects and functions. Real ids may contain single brackets and underscores, so those
// match only around a variable name.
var template = regexp.MustCompile(`\{\{.*\}\}|[$#]\{.*\}|<%.*%>|\{%.*%\}|%%.+%%|\*\|.+\|\*|` +
	`<no value>|%(?:ID|[A-Z][A-Z_]{2,})%|\B\$[A-Z][A-Z_]+\b|^(?:\{\}|\[\]|"")$|` +
	`##[\w .-]+##|@@[\w .-]+@@|\{[$!][A-Za-z][\w.]*\}|\[%.+%\]|\$\([A-Za-z][\w.]*\)|` +
	`%(?:[a-z]+[_.])*(?:id|email|user|recipient)%|` +
	`\[object[ +][^\]]*\]|\bPromise ?\{.*\}|<[^<>]+ at 0x[0-9A-Fa-f]+>|` +
	`\[(?:Async|Generator|AsyncGenerator)?Function\b[^\]]*\]|\[class [^\]]*\]|` +
	`(?:\([^()]*\)|[\w$]+)\s*=>|\bfunction\b[\s*]*[\w$]*\s*\(|` +
	`__[A-Z][A-Z_]*__|YOUR_[A-Z_]+|%[sdv]$|` +
	`[<\[{](?:[A-Z][A-Z_]+|(?:[a-z]+[_. ])*(?:id|email|user))[>\]}]`)

// templateIn returns the first match of template in an id, or "".
//
// The regexp costs as much as a hundred checks, so mayBeTemplate acts as a prefilter. Scanning for
// punctuation alone isn't enough, because of ordinary ids such as USER#12 and {6F9619FF-…}.
func templateIn(id string) string {
	for i := range len(id) {
		if templateMark.has(id[i]) && mayBeTemplate(id[:i], id[i], id[i+1:]) {
			return template.FindString(id)
		}
	}
	return ""
}

// mayBeTemplate reports whether a punctuation mark could be part of a match of the template regexp.
// Every match contains at least one mark for which it returns true.
func mayBeTemplate(before string, mark byte, after string) bool {
	switch mark {
	case '{':
		isPromise := strings.HasSuffix(before, "Promise") || strings.HasSuffix(before, "Promise ")
		return isPromise || hasAnyPrefix(after, "{", "}", "%", "$", "!") || isBracketedName(after)
	case '[':
		return isBracketedName(after) ||
			hasAnyPrefix(after, "]", "%", "object", "class ", "Function", "Async", "Generator")
	case '<':
		return isBracketedName(after) || hasAnyPrefix(after, "%", "no value>") ||
			strings.Contains(after, " at 0x")
	case '%':
		return isPercentName(after)
	case '$':
		startsWord := before == "" || !wordChar.has(before[len(before)-1])
		name, _ := upperName.cutPrefix(after)
		return hasAnyPrefix(after, "{", "(") || startsWord && len(name) > 1
	case '_':
		return strings.HasSuffix(before, "YOUR") || isUnderscoredName(after)
	case '#':
		return hasAnyPrefix(after, "{", "#")
	case '@':
		return strings.HasPrefix(after, "@")
	case '*':
		return strings.HasPrefix(after, "|")
	case '>':
		return strings.HasSuffix(before, "=")
	case '(':
		return strings.Contains(before, "function")
	default: // a quote
		return before == "" && after == `"`
	}
}

// isBracketedName reports whether an opening bracket and the text after it look like a template
// variable, such as <customer_id> or [AAID].
func isBracketedName(after string) bool {
	name, rest := variableName.cutPrefix(after)
	if !hasAnyPrefix(rest, ">", "]", "}") {
		return false
	}

	_, lower := upperName.cutPrefix(name)
	isConstant := lower == ""
	return isConstant || namesID(name)
}

// namesID reports whether a variable's name ends like customer_id or user.email.
func namesID(name string) bool {
	return strings.HasSuffix(name, "id") || strings.HasSuffix(name, "email") ||
		strings.HasSuffix(name, "user")
}

// isPercentName reports whether a % and the text after it look like a template: a printf verb, %%,
// or a variable such as %EMAIL%. URL escapes such as %C3%BC%20 don't match.
func isPercentName(after string) bool {
	name, rest := variableName.cutPrefix(after)
	if !strings.HasPrefix(rest, "%") {
		return after == "s" || after == "d" || after == "v"
	}
	return len(name) != len("BC") || strings.EqualFold(name, "id")
}

// isUnderscoredName reports whether an underscore and the text after it form a template variable
// such as __DEVICE_ID__.
func isUnderscoredName(after string) bool {
	if !strings.HasPrefix(after, "_") {
		return false
	}
	name, _ := upperName.cutPrefix(after[1:])
	return strings.Contains(strings.TrimLeft(name, "_"), "__")
}

func hasAnyPrefix(text string, prefixes ...string) bool {
	for _, prefix := range prefixes {
		if text != "" && text[0] == prefix[0] && strings.HasPrefix(text, prefix) {
			return true
		}
	}
	return false
}
