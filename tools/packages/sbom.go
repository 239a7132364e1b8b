package main

import (
	"cmp"
	"debug/buildinfo"
	"encoding/json"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
)

// component is a component of a CycloneDX document.
type component struct {
	Type    string `json:"type"`
	Ref     string `json:"bom-ref"`
	Name    string `json:"name"`
	Version string `json:"version"`
	PURL    string `json:"purl"`
}

func newComponent(kind, module, version string) component {
	purl := "pkg:golang/" + module + "@" + strings.ReplaceAll(version, "+", "%2B")
	return component{kind, purl, module, version, purl}
}

// writeBillOfMaterials writes a CycloneDX SBOM from the build info of all binaries. The clients for
// other languages have no dependencies.
func (r *release) writeBillOfMaterials() error {
	libraries := map[string]component{}
	for _, target := range r.targets {
		info, err := buildinfo.ReadFile(r.binary(target, "consentd"))
		if err != nil {
			return err
		}

		standard := newComponent("library", "stdlib", strings.TrimPrefix(info.GoVersion, "go"))
		libraries[standard.Ref] = standard
		for _, module := range info.Deps {
			module = cmp.Or(module.Replace, module)
			library := newComponent("library", module.Path, module.Version)
			libraries[library.Ref] = library
		}
	}

	type metadata struct {
		Timestamp string    `json:"timestamp"`
		Component component `json:"component"`
	}
	document := struct {
		Format     string      `json:"bomFormat"`
		Spec       string      `json:"specVersion"`
		Version    int         `json:"version"`
		Metadata   metadata    `json:"metadata"`
		Components []component `json:"components"`
	}{
		Format:  "CycloneDX",
		Spec:    "1.6",
		Version: 1,
		Metadata: metadata{r.time.Format(time.RFC3339),
			newComponent("application", "github.com/consentd/consentd", r.version)},
	}
	for _, ref := range slices.Sorted(maps.Keys(libraries)) {
		document.Components = append(document.Components, libraries[ref])
	}

	name := "consentd_" + r.plainVersion() + ".cdx.json"
	return r.writeFile(name, func(w io.Writer) error {
		encoder := json.NewEncoder(w)
		encoder.SetIndent("", "  ")
		return encoder.Encode(document)
	})
}
