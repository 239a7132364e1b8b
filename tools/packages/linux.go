package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"

	"github.com/goreleaser/nfpm/v2"
	_ "github.com/goreleaser/nfpm/v2/deb" // registers the deb packager
	"github.com/goreleaser/nfpm/v2/files"
	_ "github.com/goreleaser/nfpm/v2/rpm" // registers the rpm packager
)

// writePackage writes a deb or rpm package for program.
func (r *release) writePackage(target platform, program, format string) error {
	packager, err := nfpm.Get(format)
	if err != nil {
		return err
	}

	info := nfpm.WithDefaults(&nfpm.Info{
		Name:          program,
		Arch:          target.arch,
		Platform:      target.os,
		Version:       r.packageVersion(),
		VersionSchema: "none",
		Release:       "1",
		Section:       "net",
		Priority:      "optional",
		Maintainer:    "The consentd authors",
		Homepage:      "https://github.com/consentd/consentd",
		License:       "Apache-2.0",
		Description: "consent service\n" +
			"Answers whether a purpose may be pursued for a person over a channel, and why.",
		MTime:           r.time,
		DisableGlobbing: true,
	})
	info.RPM.BuildHost = "localhost"
	info.Contents = r.contentsOf(target, program, format)
	if program == "consentd-sidecar" {
		info.Description = "sidecar of consentd\nAnswers an application's checks from memory. " +
			"The package consentd has the sidecar, too."
	}

	// The post-install script requires useradd.
	info.Depends = []string{"passwd"}
	if format == "rpm" {
		info.Depends = []string{"shadow-utils"}
	}
	script := func(name string) string { return filepath.Join(r.root, "tools", "packages", name) }
	info.Scripts = nfpm.Scripts{
		PostInstall: script("postinst.sh"),
		PreRemove:   script("prerm.sh"),
		PostRemove:  script("postrm.sh"),
	}

	return r.writeFile(packager.ConventionalFileName(info), func(w io.Writer) error {
		return packager.Package(info, w)
	})
}

// contentsOf lists the files of a package. Upgrades preserve local changes to the files under /etc.
func (r *release) contentsOf(target platform, program, format string) (contents files.Contents) {
	add := func(source, destination, kind string, mode fs.FileMode) {
		contents = append(contents, &files.Content{
			Source:      source,
			Destination: destination,
			Type:        kind,
			FileInfo:    &files.ContentFileInfo{Mode: mode, MTime: r.time},
		})
	}
	service := func(folder, unit, settings string) {
		add(filepath.Join(folder, unit), "/usr/lib/systemd/system/"+unit, files.TypeFile, 0o644)
		add(filepath.Join(folder, settings), "/etc/consentd/"+settings,
			files.TypeConfigNoReplace, 0o644)
	}
	deploy := filepath.Join(r.root, "deploy", "systemd")
	docs := "/usr/share/doc/" + program + "/"

	add(r.binary(target, program), "/usr/bin/"+program, files.TypeFile, 0o755)
	add("", "/etc/consentd", files.TypeDir, 0o755)
	add(filepath.Join(r.root, "LICENSE"), docs+"copyright", files.TypeFile, 0o644)
	if program == "consentd-sidecar" {
		service(deploy, "consentd-sidecar.service", "sidecar.yaml")
		return contents
	}

	service(deploy, "consentd.service", "consentd.yaml")
	service(deploy, "consentd-console.service", "console.yaml")
	service(r.scratch, "consentd-sidecar.service", "sidecar.yaml")

	zsh := "/usr/share/zsh/vendor-completions/"
	if format == "rpm" {
		zsh = "/usr/share/zsh/site-functions/"
	}
	for i, destination := range []string{
		"/usr/share/bash-completion/completions/consentd", zsh + "_consentd",
		"/usr/share/fish/vendor_completions.d/consentd.fish",
	} {
		add(filepath.Join(r.scratch, completions[i].file), destination, files.TypeFile, 0o644)
	}

	add(filepath.Join(r.scratch, manual+".gz"), "/usr/share/man/man1/"+manual+".gz",
		files.TypeFile, 0o644)
	for _, name := range r.documents {
		add(filepath.Join(r.root, name), docs+name, files.TypeFile, 0o644)
	}
	return contents
}

// writeSidecarFiles adapts the sidecar's systemd unit and configuration for the consentd package.
// The unit runs 'consentd sidecar', and the configuration omits HTTP, so that an upgrade opens no
// new port.
func (r *release) writeSidecarFiles() error {
	deploy := filepath.Join(r.root, "deploy", "systemd")
	unit, unitErr := os.ReadFile(filepath.Join(deploy, "consentd-sidecar.service"))
	settings, err := os.ReadFile(filepath.Join(deploy, "sidecar.yaml"))
	unit = bytes.ReplaceAll(unit, []byte("consentd-sidecar --"), []byte("consentd sidecar --"))
	settings, _, _ = bytes.Cut(settings, []byte("\n# HTTP"))
	return errors.Join(unitErr, err,
		os.WriteFile(filepath.Join(r.scratch, "consentd-sidecar.service"), unit, 0o644),
		os.WriteFile(filepath.Join(r.scratch, "sidecar.yaml"), settings, 0o644))
}

// findDocuments lists the manual and the examples that it links to.
func (r *release) findDocuments() error {
	for _, pattern := range []string{
		"docs/*.md", "deploy/*.md", "deploy/*/*.*", chartFolder + "/templates/*",
		chartFolder + "/sidecar/*.yaml",
		"CHANGELOG.md", "examples/shop/policy.yaml", "examples/streams/*",
		"examples/shop-pages/README.md", "bench/results/README.md", "clients/DESIGN.md",
		"clients/README.md", "client/README.md", "examples/warehouse/*.*", "lists/README.md",
		"internal/table/README.md", "cmd/internal/backoffice/console/README.md",
	} {
		found, err := fs.Glob(os.DirFS(r.root), pattern)
		if err != nil {
			return err
		}
		if len(found) == 0 {
			return fmt.Errorf("%s has no %s", r.root, pattern)
		}
		r.documents = append(r.documents, found...)
	}
	return nil
}

// described matches the output of git describe: a tag, the number of commits since, and the commit.
var described = regexp.MustCompile(
	`^v?(\d+\.\d+\.\d+)(?:-([a-z][0-9a-z.]*))?(?:-(\d+)-(g[0-9a-f]+))?(-dirty)?$`,
)

// packageVersion returns a version that dpkg and rpm sort in release order: 1.2.0~rc1 < 1.2.0 <
// 1.2.0+3.gabcdef0. If there is no tag, versions sort by commit time.
func (r *release) packageVersion() string {
	parts := described.FindStringSubmatch(r.version)
	if parts == nil {
		return "0~" + r.time.Format("20060102150405") + "." +
			notInVersion.ReplaceAllString(r.version, ".")
	}
	version := parts[1]
	if parts[2] != "" {
		version += "~" + parts[2]
	}
	if parts[3] != "" {
		version += "+" + parts[3] + "." + parts[4]
	}
	if parts[5] != "" {
		version += "+dirty"
	}
	return version
}

// notInVersion matches characters that are invalid in an rpm version.
var notInVersion = regexp.MustCompile(`[^0-9A-Za-z.]+`)
