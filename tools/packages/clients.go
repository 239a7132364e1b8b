package main

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// manifestVersion finds the version in pyproject.toml, package.json, composer.json and pom.xml.
var manifestVersion = regexp.MustCompile(`(?m)^\s*(?:"?version"?\s*[:=]\s*"|<version>)([^"<]+)`)

// writeClients builds the pip, npm, Composer and Maven packages. The only tool that it needs is
// javac.
func (r *release) writeClients(ctx context.Context) error {
	if err := r.writeJavaClient(ctx); err != nil {
		return err
	}
	if err := r.writePythonClient(); err != nil {
		return err
	}
	if err := r.writeJavaScriptClient(); err != nil {
		return err
	}
	return r.writePHPClient()
}

func (r *release) writePythonClient() error {
	python, version, err := r.clientFiles("python", "pyproject.toml", "consentd")
	if err != nil {
		return err
	}

	wheel := "consentd-" + version
	if python, err = r.wheelEntries(python, wheel+".dist-info", version); err != nil {
		return err
	}
	return r.writeZip(wheel+"-py3-none-any.whl", python)
}

func (r *release) writeJavaScriptClient() error {
	text, err := os.ReadFile(filepath.Join(r.root, "clients", "javascript", "package.json"))
	if err != nil {
		return err
	}
	var manifest struct{ Files []string }
	if err := json.Unmarshal(text, &manifest); err != nil {
		return err
	}

	javascript, version, err := r.clientFiles("javascript", "package.json",
		append(manifest.Files, "package.json", "README.md", "LICENSE")...)
	if err != nil {
		return err
	}

	for i := range javascript {
		javascript[i].name = path.Join("package", javascript[i].name)
	}
	return r.writeTarGz("consentd-"+version+".tgz", javascript)
}

func (r *release) writePHPClient() error {
	php, version, err := r.clientFiles("php", "composer.json", "composer.json", "README.md",
		"LICENSE", "src")
	if err != nil {
		return err
	}
	return r.writeZip("consentd-php-"+version+".zip", php)
}

// clientFiles returns a client's files that match the patterns, recursing into directories, and the
// version in its manifest.
func (r *release) clientFiles(
	language, manifest string, patterns ...string,
) (entries []entry, version string, err error) {
	folder := filepath.Join(r.root, "clients", language)
	files := os.DirFS(folder)
	text, err := fs.ReadFile(files, manifest)
	if err != nil {
		return nil, "", err
	}
	found := manifestVersion.FindSubmatch(text)
	if found == nil {
		return nil, "", fmt.Errorf("%s/%s has no version", folder, manifest)
	}

	for _, pattern := range patterns {
		matches, err := fs.Glob(files, pattern)
		if err != nil {
			return nil, "", err
		}
		for _, match := range matches {
			below, err := filesBelow(folder, match)
			if err != nil {
				return nil, "", err
			}
			entries = append(entries, below...)
		}
	}

	isCompiled := func(e entry) bool { return strings.HasSuffix(e.name, ".pyc") }
	return slices.DeleteFunc(entries, isCompiled), string(found[1]), nil
}

// wheelEntries adds the wheel metadata files to entries. See
// https://packaging.python.org/en/latest/specifications/binary-distribution-format/.
func (r *release) wheelEntries(entries []entry, info, version string) ([]entry, error) {
	readme, err := os.ReadFile(filepath.Join(r.root, "clients", "python", "README.md"))
	if err != nil {
		return nil, err
	}

	add := func(name, text string) error {
		source := filepath.Join(r.scratch, "wheel-"+name)
		entries = append(entries, entry{name: path.Join(info, name), source: source, mode: 0o644})
		return os.WriteFile(source, []byte(text), 0o600)
	}

	entries = append(entries, entry{
		name:   path.Join(info, "LICENSE"),
		source: filepath.Join(r.root, "LICENSE"),
		mode:   0o644,
	})
	if err := errors.Join(
		add("METADATA", "Metadata-Version: 2.1\nName: consentd\nVersion: "+version+
			"\nSummary: Client for consentd\nLicense: Apache-2.0\nLicense-File: LICENSE\n"+
			"Requires-Python: >=3.10\nDescription-Content-Type: text/markdown\n\n"+string(readme)),
		add("WHEEL", "Wheel-Version: 1.0\nGenerator: consentd\nRoot-Is-Purelib: true\n"+
			"Tag: py3-none-any\n"),
	); err != nil {
		return nil, err
	}

	// RECORD lists the hash and size of every other file.
	var record strings.Builder
	for _, e := range entries {
		content, err := os.ReadFile(e.source)
		if err != nil {
			return nil, err
		}
		sum := sha256.Sum256(content)
		fmt.Fprintf(&record, "%s,sha256=%s,%d\n", e.name,
			base64.RawURLEncoding.EncodeToString(sum[:]), len(content))
	}
	fmt.Fprintf(&record, "%s/RECORD,,\n", info)
	err = add("RECORD", record.String())
	return entries, err
}
