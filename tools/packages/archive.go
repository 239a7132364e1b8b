package main

import (
	"archive/tar"
	"archive/zip"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"
)

// entry is an archive entry.
type entry struct {
	name   string
	source string // path to the contents; empty for a directory
	mode   fs.FileMode
	owner  int // UID and GID
}

// writeArchive archives a platform's binary with the license, shell completions and man page.
func (r *release) writeArchive(target platform) error {
	folder := fmt.Sprintf("consentd_%s_%s_%s", r.plainVersion(), target.os, target.arch)
	program := r.binary(target, "consentd")
	entries := []entry{
		{name: filepath.Base(program), source: program, mode: 0o755},
		{name: "LICENSE", source: filepath.Join(r.root, "LICENSE"), mode: 0o644},
		{name: "README.md", source: filepath.Join(r.root, "README.md"), mode: 0o644},
		{name: manual, source: filepath.Join(r.scratch, manual), mode: 0o644},
	}
	for _, completion := range completions {
		entries = append(entries, entry{
			name:   path.Join("completions", completion.file),
			source: filepath.Join(r.scratch, completion.file),
			mode:   0o644,
		})
	}
	for i := range entries {
		entries[i].name = path.Join(folder, entries[i].name)
	}
	if target.os == "windows" {
		return r.writeZip(folder+".zip", entries)
	}
	return r.writeTarGz(folder+".tar.gz", entries)
}

// writeFile creates a file in the output directory.
func (r *release) writeFile(name string, write func(io.Writer) error) error {
	file, err := os.Create(filepath.Join(r.out, name))
	if err != nil {
		return err
	}
	if err := errors.Join(write(file), file.Close()); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

func writeTar(w io.Writer, entries []entry, at time.Time) error {
	archive := tar.NewWriter(w)
	for _, e := range entries {
		header := &tar.Header{
			Name:     e.name,
			Mode:     int64(e.mode),
			ModTime:  at,
			Typeflag: tar.TypeReg,
			Uid:      e.owner,
			Gid:      e.owner,
		}

		var content []byte
		var err error
		if e.source == "" {
			header.Typeflag = tar.TypeDir
			header.Name = e.name + "/"
		} else if content, err = os.ReadFile(e.source); err != nil {
			return err
		}

		header.Size = int64(len(content))
		if err := archive.WriteHeader(header); err != nil {
			return err
		}
		if _, err := archive.Write(content); err != nil {
			return err
		}
	}
	return archive.Close()
}

// filesBelow returns an archive entry for each file in the tree at folder/root.
func filesBelow(folder, root string) (entries []entry, err error) {
	err = fs.WalkDir(os.DirFS(folder), root, func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}

		source := filepath.Join(folder, name)
		entries = append(entries, entry{name: name, source: source, mode: 0o644})
		return nil
	})
	return entries, err
}

func (r *release) writeZip(name string, entries []entry) error {
	return r.writeFile(name, func(w io.Writer) error {
		archive := zip.NewWriter(w)
		for _, e := range entries {
			header := &zip.FileHeader{Name: e.name, Method: zip.Deflate, Modified: r.time}
			header.SetMode(e.mode)
			content, err := os.ReadFile(e.source)
			if err != nil {
				return err
			}
			file, err := archive.CreateHeader(header)
			if err != nil {
				return err
			}
			if _, err := file.Write(content); err != nil {
				return err
			}
		}
		return archive.Close()
	})
}

func (r *release) writeTarGz(name string, entries []entry) error {
	return r.writeFile(name, func(w io.Writer) error {
		compressed := gzip.NewWriter(w)
		return errors.Join(writeTar(compressed, entries, r.time), compressed.Close())
	})
}

// writeChecksums writes SHA256SUMS, which "sha256sum --check" reads.
func (r *release) writeChecksums() error {
	files, err := os.ReadDir(r.out)
	if err != nil {
		return err
	}
	var sums strings.Builder
	for _, file := range files {
		content, err := os.ReadFile(filepath.Join(r.out, file.Name()))
		if err != nil {
			return err
		}
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(content), file.Name())
	}
	return os.WriteFile(filepath.Join(r.out, "SHA256SUMS"), []byte(sums.String()), 0o644)
}
