package e2e

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
)

// TestJavaReadme runs the quickstart, with the README's other snippets appended to its main method.
// The tests in clients cover the Maven build.
func TestJavaReadme(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	java, javac := lookRuntime(t, "java"), lookRuntime(t, "javac")
	readme, policy := readReadme(t, "java")
	api := testnet.FreeAddress(t)
	clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), "--http-listen", api,
		"--policy", clitest.WriteFile(t, "policy.yaml", policy))

	const end = "  }\n}\n"
	var program string
	javaBlock := regexp.MustCompile("(?s)```java\n(.*?)```")
	for _, block := range javaBlock.FindAllStringSubmatch(readme, -1) {
		program += strings.TrimSuffix(block[1], end)
	}

	// A busy machine can exceed the README's 50 ms check timeout.
	local := strings.NewReplacer("127.0.0.1:7436", api, "ofMillis(50)", "ofSeconds(30)")
	folder := t.TempDir()
	source := writeProgram(t, folder, "First.java", local.Replace(program+end))
	if out, err := testexec.Command(javac, "-J-XX:TieredStopAtLevel=1", "-d", folder,
		"-sourcepath", "../../../clients/java/src/main/java", source).CombinedOutput(); err != nil {
		t.Fatalf("javac failed: %v\n%s", err, out)
	}

	const want = "Chosen for you\nNot counted: REFUSED\n[user-42]\nRanking for user-42\n"
	out, err := testexec.CommandContext(t.Context(), java, "-cp", folder, "First").CombinedOutput()
	if err != nil || string(out) != want {
		t.Errorf("First.java output = %q, %v, want %q", out, err, want)
	}
}
