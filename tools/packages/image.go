package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// imageUser is the unprivileged user of the image. The manifests in deploy/kubernetes and
// distroless images use the same UID.
const imageUser = 65532

// writeImage writes a multi-arch image as an OCI layout tarball. The image contains only the
// binary. It omits CA certificates, because consentd trusts only explicitly configured CAs.
func (r *release) writeImage(targets []platform, program string) error {
	if len(targets) == 0 {
		return nil
	}

	index := mutate.IndexMediaType(empty.Index, types.OCIImageIndex)
	for _, target := range targets {
		image, err := r.image(target, program)
		if err != nil {
			return err
		}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{
			Add: image,
			Descriptor: v1.Descriptor{
				Platform: &v1.Platform{OS: target.os, Architecture: target.arch},
			},
		})
	}

	folder := filepath.Join(r.scratch, "image_"+program)
	files, err := layout.Write(folder, empty.Index)
	if err != nil {
		return err
	}
	if err := files.AppendIndex(index, layout.WithAnnotations(map[string]string{
		"org.opencontainers.image.ref.name": r.plainVersion(),
	})); err != nil {
		return err
	}

	entries, err := filesBelow(folder, ".")
	if err != nil {
		return err
	}
	return r.writeFile(program+"_"+r.plainVersion()+"_image.tar", func(w io.Writer) error {
		return writeTar(w, entries, r.time)
	})
}

// image builds a program's single-layer container image for one architecture.
func (r *release) image(target platform, program string) (v1.Image, error) {
	path := filepath.Join(r.scratch, "layer_"+program+target.arch+".tar")
	file, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	err = writeTar(file, []entry{
		{name: "usr/bin/" + program, source: r.binary(target, program), mode: 0o755},
		{name: "tmp", mode: 0o777}, // for commands that spool stdin to a file
		{name: "var/lib/consentd", mode: 0o700, owner: imageUser},
	}, r.time)
	if err := errors.Join(err, file.Close()); err != nil {
		return nil, err
	}

	layer, err := tarball.LayerFromFile(path, tarball.WithMediaType(types.OCILayer))
	if err != nil {
		return nil, err
	}
	image, err := mutate.AppendLayers(mutate.ConfigMediaType(
		mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON,
	), layer)
	if err != nil {
		return nil, err
	}

	config, err := image.ConfigFile()
	if err != nil {
		return nil, err
	}
	config = config.DeepCopy()
	config.OS = target.os
	config.Architecture = target.arch
	config.Created = v1.Time{Time: r.time}
	config.Config = r.containerConfig(program)
	return mutate.ConfigFile(image, config)
}

// containerConfig returns the image configuration for program.
func (r *release) containerConfig(program string) v1.Config {
	// Only the sidecar image has a health check, because the consentd image may run any subcommand.
	var check *v1.HealthConfig
	if program != "consentd" {
		check = &v1.HealthConfig{
			Test:        []string{"CMD", program, "--check-ready"},
			Interval:    10 * time.Second,
			Timeout:     10 * time.Second,
			StartPeriod: time.Minute,
		}
	}

	return v1.Config{
		User:        fmt.Sprintf("%d:%[1]d", imageUser),
		Env:         []string{"PATH=/usr/bin"},
		Entrypoint:  []string{program},
		WorkingDir:  "/var/lib/consentd",
		Healthcheck: check,
		Labels: map[string]string{
			"org.opencontainers.image.title":    program,
			"org.opencontainers.image.version":  r.plainVersion(),
			"org.opencontainers.image.revision": r.commit,
			"org.opencontainers.image.source":   "https://github.com/consentd/consentd",
			"org.opencontainers.image.licenses": "Apache-2.0",
		},
	}
}
