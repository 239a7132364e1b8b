package main

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
)

// chartFolder is the Helm chart's path, relative to the repository root.
const chartFolder = "deploy/kubernetes"

// chartFiles lists the chart's files that are packaged unchanged. It is an allowlist, so that local
// keys and callers files aren't packaged.
var chartFiles = []string{
	".helmignore", "README.md", "operations.md", "repair.md", "learners.md",
	"values.schema.json", "templates/*",
	"consentd.yaml", "sidecar.yaml", "backup-files.yaml",
	"sidecar/kustomization.yaml", "sidecar/patch.yaml", "sidecar/settings.yaml",
}

var (
	appVersion      = regexp.MustCompile(`(?m)^appVersion: .*$`)
	imageRepository = regexp.MustCompile(`(?m)^  repository: consentd$`)
)

// writeChart packages the Helm chart without invoking Helm. It avoids the conventional name,
// consentd-VERSION.tgz, which the npm package uses.
func (r *release) writeChart() error {
	description, err := r.editChartFile("Chart.yaml", appVersion,
		fmt.Sprintf("appVersion: %q", r.plainVersion()))
	if err != nil {
		return err
	}
	values, err := r.editChartFile("values.yaml", imageRepository,
		"  repository: "+path.Join(r.registry, "consentd"))
	if err != nil {
		return err
	}

	folder := filepath.Join(r.root, chartFolder)
	entries := []entry{description, values}
	for _, pattern := range chartFiles {
		names, err := fs.Glob(os.DirFS(folder), pattern)
		if err != nil {
			return err
		}
		if len(names) == 0 {
			return fmt.Errorf("%s has no %s", folder, pattern)
		}
		for _, name := range names {
			entries = append(entries, entry{
				name:   path.Join("consentd", name),
				source: filepath.Join(folder, name),
				mode:   0o644,
			})
		}
	}
	return r.writeTarGz("consentd_"+r.plainVersion()+"_chart.tgz", entries)
}

// editChartFile returns an archive entry for a copy of a chart file, with one line replaced.
func (r *release) editChartFile(name string, old *regexp.Regexp, line string) (entry, error) {
	text, err := os.ReadFile(filepath.Join(r.root, chartFolder, name))
	if err != nil {
		return entry{}, err
	}
	if !old.Match(text) {
		return entry{}, fmt.Errorf("%s has no line that matches %s", name, old)
	}

	edited := entry{name: "consentd/" + name, source: filepath.Join(r.scratch, name), mode: 0o644}
	return edited, os.WriteFile(edited.source, old.ReplaceAllLiteral(text, []byte(line)), 0o600)
}
