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

// chartFiles lists the chart's files other than Chart.yaml. It is an allowlist, so that local keys
// and callers files aren't packaged.
var chartFiles = []string{
	".helmignore", "README.md", "operations.md", "repair.md", "learners.md",
	"values.yaml", "values.schema.json", "templates/*",
	"consentd.yaml", "sidecar.yaml", "backup-files.yaml",
	"sidecar/kustomization.yaml", "sidecar/patch.yaml", "sidecar/settings.yaml",
}

var appVersion = regexp.MustCompile(`(?m)^appVersion: .*$`)

// writeChart packages the Helm chart without invoking Helm. It avoids the conventional name,
// consentd-VERSION.tgz, which the npm package uses.
func (r *release) writeChart() error {
	folder := filepath.Join(r.root, chartFolder)
	description, err := r.describeChart(folder)
	if err != nil {
		return err
	}

	entries := []entry{{name: "consentd/Chart.yaml", source: description, mode: 0o644}}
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
				name: path.Join("consentd", name), source: filepath.Join(folder, name), mode: 0o644,
			})
		}
	}
	return r.writeTarGz("consentd_"+r.plainVersion()+"_chart.tgz", entries)
}

// describeChart writes a Chart.yaml that names the images of this release, and returns its path.
func (r *release) describeChart(folder string) (string, error) {
	text, err := os.ReadFile(filepath.Join(folder, "Chart.yaml"))
	if err != nil {
		return "", err
	}
	text = appVersion.ReplaceAllLiteral(text, fmt.Appendf(nil, "appVersion: %q", r.plainVersion()))

	description := filepath.Join(r.scratch, "Chart.yaml")
	return description, os.WriteFile(description, text, 0o600)
}
