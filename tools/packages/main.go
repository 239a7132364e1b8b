// Packages builds the release artifacts: archives for Linux, macOS and Windows, deb and rpm
// packages, container images, a Helm chart, client packages, an SBOM and checksums.
//
// The build is reproducible: files have the commit's timestamp, are owned by root, and are sorted.
// "make packages" runs this program.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"time"
)

const defaultPlatforms = "linux/amd64,linux/arm64,darwin/amd64,darwin/arm64,windows/amd64," +
	"windows/arm64"

// release holds the inputs and settings of a build.
type release struct {
	root    string // the checkout
	out     string // output directory
	scratch string // directory for intermediate files
	version string // as "git describe" prints it
	commit  string
	time    time.Time // commit time
	targets []platform

	registry  string   // where the images will be published, or empty
	documents []string // documentation files, relative to root
}

// platform is a GOOS/GOARCH pair.
type platform struct {
	os, arch string
}

func (p platform) String() string { return p.os + "/" + p.arch }

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Args[1:])
	cancel()
	if err != nil {
		fmt.Fprintln(os.Stderr, "packages:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) (err error) {
	var r release
	flags := flag.NewFlagSet("packages", flag.ContinueOnError)
	flags.StringVar(&r.root, "root", "../..", "the checkout")
	flags.StringVar(&r.out, "out", "../../dist", "the folder for the packages; it is emptied first")
	flags.StringVar(&r.version, "version", "", "the version, as git describe prints it")
	flags.StringVar(&r.commit, "commit", "", "the commit")
	flags.StringVar(&r.registry, "registry", "",
		"the registry of the chart's default image, such as ghcr.io/consentd (default: none)")
	seconds := flags.Int64("time", 0, "the time of the commit, in seconds since 1970")
	platforms := flags.String("platforms", defaultPlatforms, "the platforms to build for")
	if err := flags.Parse(args); err != nil {
		return err
	}

	if r.version == "" || r.commit == "" || *seconds <= 0 {
		return errors.New("-version, -commit and -time are required: make packages sets them")
	}
	r.time = time.Unix(*seconds, 0).UTC()
	for name := range strings.SplitSeq(*platforms, ",") {
		system, arch, found := strings.Cut(name, "/")
		if !found {
			return fmt.Errorf("-platforms: %q isn't a platform such as linux/amd64", name)
		}
		r.targets = append(r.targets, platform{system, arch})
	}

	if r.scratch, err = os.MkdirTemp("", "consentd-packages-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(r.scratch)) }()
	return r.build(ctx)
}

// build clears the output directory and writes all packages to it.
func (r *release) build(ctx context.Context) error {
	if err := os.RemoveAll(r.out); err != nil {
		return err
	}
	if err := os.MkdirAll(r.out, 0o755); err != nil {
		return err
	}

	if err := errors.Join(r.findDocuments(), r.writeSidecarFiles()); err != nil {
		return err
	}
	if err := r.describe(ctx); err != nil {
		return err
	}

	var images []platform
	for _, target := range r.targets {
		if err := r.buildTarget(ctx, target); err != nil {
			return err
		}
		if target.os == "linux" {
			images = append(images, target)
		}
	}
	for _, program := range programs {
		if err := r.writeImage(images, program); err != nil {
			return fmt.Errorf("image of %s: %w", program, err)
		}
	}

	if err := r.writeChart(); err != nil {
		return fmt.Errorf("chart: %w", err)
	}
	if err := r.writeClients(ctx); err != nil {
		return fmt.Errorf("clients: %w", err)
	}
	if err := r.writeBillOfMaterials(); err != nil {
		return fmt.Errorf("bill of materials: %w", err)
	}
	return r.writeChecksums()
}

// buildTarget builds the archive for a platform. On Linux targets, it also builds deb and rpm
// packages for both programs.
func (r *release) buildTarget(ctx context.Context, target platform) error {
	if err := r.compile(ctx, target, "consentd"); err != nil {
		return err
	}
	if err := r.writeArchive(target); err != nil {
		return err
	}
	if target.os != "linux" {
		return nil
	}

	if err := r.compile(ctx, target, "consentd-sidecar"); err != nil {
		return err
	}
	for _, program := range programs {
		for _, format := range []string{"deb", "rpm"} {
			if err := r.writePackage(target, program, format); err != nil {
				return fmt.Errorf("%s of %s for %s: %w", format, program, target, err)
			}
		}
	}
	return nil
}

// programs lists the binaries shipped as Linux packages and images. The archives contain only
// consentd.
var programs = []string{"consentd", "consentd-sidecar"}

func (r *release) binary(target platform, name string) string {
	if target.os == "windows" {
		name += ".exe"
	}
	return filepath.Join(r.scratch, target.os+"_"+target.arch, name)
}

// plainVersion returns the version without the "v" prefix.
func (r *release) plainVersion() string { return strings.TrimPrefix(r.version, "v") }
