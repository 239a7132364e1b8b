package main

import (
	"archive/zip"
	"encoding/json"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestClientsInstall installs each client package offline with the commands in clients/README.md.
// As a smoke test, it checks that each client rejects an invalid URL.
func TestClientsInstall(t *testing.T) {
	dist := build(t, "v0.2.0")
	license, readme := readFile(t, "../../LICENSE"), readFile(t, "../../clients/README.md")
	for _, tt := range []struct {
		tool, prepare, run string
		license            string // path of the installed LICENSE file
	}{
		{
			"pip", "export PIP_NO_INDEX=1 PIP_NO_COMPILE=1 PIP_TARGET=.",
			`python3 -c 'from consentd import Consentd; Consentd("shop")'`,
			"consentd-*.dist-info/LICENSE",
		},
		{
			"npm", "export npm_config_offline=true npm_config_audit=false",
			`node -e 'new (require("consentd").Consentd)("http://")'`,
			"node_modules/consentd/LICENSE",
		},
		{
			"composer", `export COMPOSER_NO_INTERACTION=1
				echo '{"repositories": {"packagist.org": false}}' >composer.json`,
			`php -r 'require "vendor/autoload.php"; new Consentd\Consentd("shop");'`,
			"vendor/consentd/consentd/LICENSE",
		},
	} {
		t.Run(tt.tool, func(t *testing.T) {
			if _, err := exec.LookPath(tt.tool); err != nil {
				unavailable(t, "%v", err)
			}
			project := t.TempDir()
			shell := func(script string) (string, error) {
				command := exec.CommandContext(t.Context(), "sh", "-ec", script)
				command.Dir = project
				command.Env = append(os.Environ(), "DIST="+dist, "COMPOSER_ALLOW_SUPERUSER=1")
				out, err := command.CombinedOutput()
				return string(out), err
			}
			install := regexp.MustCompile(`(?m)^    ` + tt.tool + ` .*`).FindString(readme)
			if install == "" {
				t.Fatalf("no %s command found in clients/README.md", tt.tool)
			}
			if out, err := shell("cp $DIST/consentd-* .\n" + tt.prepare + "\n" + install); err != nil {
				t.Fatalf("failed to install the client with %s: %v\n%s", tt.tool, err, out)
			}
			if out, err := shell(tt.run); err == nil || !strings.Contains(strings.ToLower(out), "url") {
				t.Errorf("client with an invalid URL exited with %v, want a URL error; output:\n%s",
					err, out)
			}
			found, _ := filepath.Glob(filepath.Join(project, tt.license))
			if len(found) != 1 || readFile(t, found[0]) != license {
				t.Errorf("installed %s is missing or differs from the repository's LICENSE",
					tt.license)
			}
		})
	}
}

// TestNPMFiles checks that the npm archive contains the same files as "npm pack" would include.
func TestNPMFiles(t *testing.T) {
	if _, err := exec.LookPath("npm"); err != nil {
		unavailable(t, "%v", err)
	}
	npm := exec.CommandContext(t.Context(), "npm", "pack", "--dry-run", "--json", "--offline")
	npm.Dir = "../../clients/javascript"
	out, err := npm.Output()
	if err != nil {
		t.Fatal(err)
	}
	var packed []struct{ Files []struct{ Path string } }
	if err := json.Unmarshal(out, &packed); err != nil || len(packed) != 1 {
		t.Fatalf("failed to parse npm pack output as one package: %v\n%s", err, out)
	}
	var want []string
	for _, file := range packed[0].Files {
		want = append(want, "package/"+file.Path)
	}
	archives, _ := filepath.Glob(filepath.Join(build(t, "v0.2.0"), "consentd-*.tgz"))
	if len(archives) != 1 {
		t.Fatalf("got %d npm archives, want 1", len(archives))
	}
	out, err = exec.CommandContext(t.Context(), "tar", "-tzf", archives[0]).Output()
	if err != nil {
		t.Fatal(err)
	}
	got := strings.Fields(string(out))
	slices.Sort(want)
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("files in the npm archive = %q, want %q (from npm pack)", got, want)
	}
}

// TestJar loads the jar as a named module and checks that the client rejects an invalid URL.
func TestJar(t *testing.T) {
	jars, _ := filepath.Glob(filepath.Join(build(t, "v0.2.0"), "consentd-*[0-9].jar"))
	if len(jars) != 1 {
		t.Fatalf("built jars = %q, want exactly one", jars)
	}
	program := filepath.Join(t.TempDir(), "Shop.java")
	if err := os.WriteFile(program, []byte(`class Shop {
		public static void main(String[] args) { io.github.consentd.Consentd.builder("shop").build(); }
	}`), 0o600); err != nil {
		t.Fatal(err)
	}

	out, err := exec.CommandContext(t.Context(), "java",
		"--module-path", jars[0], "--add-modules", "io.github.consentd", program).CombinedOutput()
	if err == nil || !strings.Contains(string(out), `invalid URL "shop"`) {
		t.Errorf("java = %v, want an error about the URL:\n%s", err, out)
	}

	jar, err := zip.OpenReader(jars[0])
	if err != nil {
		t.Fatal(err)
	}
	defer jar.Close()
	for name, source := range map[string]string{
		"META-INF/LICENSE": "../../LICENSE",
		"META-INF/maven/io.github.consentd/consentd/pom.xml": "../../clients/java/pom.xml",
	} {
		if got, err := fs.ReadFile(jar, name); err != nil || string(got) != readFile(t, source) {
			t.Errorf("%s in the jar differs from %s: %v", name, source, err)
		}
	}
}
