package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

const jarManifest = "Manifest-Version: 1.0\r\nAutomatic-Module-Name: io.github.consentd\r\n\r\n"

// writeJavaClient writes the jar, and its sources for IDEs. It doesn't use Maven, which would
// download plugins.
func (r *release) writeJavaClient(ctx context.Context) error {
	const sourceRoot = "src/main/java"
	sources, version, err := r.clientFiles("java", "pom.xml", sourceRoot)
	if err != nil {
		return err
	}
	for i := range sources {
		sources[i].name = strings.TrimPrefix(sources[i].name, sourceRoot+"/")
	}

	classes, err := r.compileJava(ctx, sources)
	if err != nil {
		return err
	}

	manifest := filepath.Join(r.scratch, "MANIFEST.MF")
	if err := os.WriteFile(manifest, []byte(jarManifest), 0o600); err != nil {
		return err
	}
	license := entry{name: "META-INF/LICENSE", source: filepath.Join(r.root, "LICENSE"), mode: 0o644}
	metadata := []entry{
		{name: "META-INF/MANIFEST.MF", source: manifest, mode: 0o644}, // must be first
		license,
		{ // mvn install:install-file reads the coordinates here
			name:   "META-INF/maven/io.github.consentd/consentd/pom.xml",
			source: filepath.Join(r.root, "clients", "java", "pom.xml"),
			mode:   0o644,
		},
	}

	if err := r.writeZip("consentd-"+version+".jar", slices.Concat(metadata, classes)); err != nil {
		return err
	}
	return r.writeZip("consentd-"+version+"-sources.jar", append(sources, license))
}

// compileJava returns the class files, compiled with the options of pom.xml.
func (r *release) compileJava(ctx context.Context, sources []entry) ([]entry, error) {
	classes := filepath.Join(r.scratch, "classes")
	javac := exec.CommandContext(ctx, "javac",
		"--release", "17", "-encoding", "UTF-8", "-g", "-XDstringConcat=inline", "-d", classes)
	for _, source := range sources {
		javac.Args = append(javac.Args, source.source)
	}

	if out, err := javac.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("compiling the Java client, which needs JDK 17 or later: %w\n%s",
			err, out)
	}
	return filesBelow(classes, ".")
}
