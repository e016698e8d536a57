// The nodes' container images: weir's from release/image.sh, and others of this machine's programs.

package nodes

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"debug/elf"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"

	"weir.dev/tests/real/internal/cluster"
)

const (
	registry      = "weir.test"
	weirImage     = registry + "/weir:local"
	releasedImage = registry + "/weir:" + cluster.ReleasedCommit
	agentImage    = registry + "/agent:local"
	kubectlImage  = registry + "/kubectl:local"
)

// image has one program with its shared libraries. Its user and the program's directory are as in weir's image.
type image struct {
	name    string
	program string
	as      string
	args    []string
	// entrypoint replaces the program and args.
	entrypoint []string
	// files are further files of this machine, by their paths in the image.
	files  map[string]string
	asRoot bool
}

const loaderCache = "/etc/ld.so.cache"

var libraryPath = regexp.MustCompile(`(/\S+) \(0x`)

// loadImages gives every node the images of weir, kubectl and the Go client. dir holds their archives meanwhile.
func loadImages(dir string) error {
	agent := filepath.Join(shell.Dir, "agent")
	if out, err := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", agent, "./clients/go").CombinedOutput(); err != nil {
		return fmt.Errorf("go build: %w\n%s", err, out)
	}
	kubectl, err := exec.LookPath("kubectl")
	if err != nil {
		return err
	}
	script := os.Getenv("WEIR_LOAD_IMAGE") + ` "$archive"`
	if ownDir != "" {
		script = fmt.Sprintf(`for n in $(seq %d); do %s images import --snapshotter native "$archive"; done`, ownNodes, ctr("node$n"))
	}
	archive := filepath.Join(dir, "image.tar")
	defer os.Remove(archive)
	load := func(name string) error {
		if out, err := shell.Run(fmt.Sprintf("archive=%q; %s", archive, script)); err != nil {
			return fmt.Errorf("loading %s: %w\n%s", name, err, out)
		}
		return nil
	}
	for name, binary := range map[string]string{
		weirImage:        cluster.WeirBinary(),
		weirImage + "-2": cluster.WeirBinary(),
		releasedImage:    os.Getenv(cluster.ReleasedBinaryEnv),
	} {
		if out, err := exec.Command(filepath.Join(checkout, "release/image.sh"), binary, archive, name).CombinedOutput(); err != nil {
			return fmt.Errorf("building %s: %w\n%s", name, err, out)
		}
		if err := load(name); err != nil {
			return err
		}
	}
	for _, image := range []image{
		{name: agentImage, program: agent, as: "agent"},
		{name: kubectlImage, program: kubectl, as: "kubectl"},
	} {
		if err := image.write(archive); err != nil {
			return err
		}
		if err := load(image.name); err != nil {
			return err
		}
	}
	return nil
}

// write saves the image in the format of `docker save`.
func (i image) write(path string) error {
	entrypoint := "/usr/local/bin/" + i.as
	sources := map[string]string{entrypoint: i.program}
	maps.Copy(sources, i.files)
	// ldd fails for a static program, which needs no library.
	libraries, _ := exec.Command("ldd", i.program).Output()
	for _, match := range libraryPath.FindAllStringSubmatch(string(libraries), -1) {
		sources[match[1]] = match[1]
		// Only by its cache does the loader find a library outside the usual directories.
		sources[loaderCache] = loaderCache
	}
	// A program without libraries may still name the dynamic loader, which ldd then omits.
	if program, err := elf.Open(i.program); err == nil {
		defer program.Close()
		if section := program.Section(".interp"); section != nil {
			name, err := section.Data()
			if err != nil {
				return err
			}
			loader := string(bytes.TrimRight(name, "\x00"))
			sources[loader] = loader
		}
	}
	files := map[string][]byte{}
	for target, source := range sources {
		content, err := os.ReadFile(source)
		if err != nil {
			return err
		}
		files[target[1:]] = content
	}
	user := "65532:65532"
	if i.asRoot {
		user = "0:0"
	}
	command := i.entrypoint
	if command == nil {
		command = append([]string{entrypoint}, i.args...)
	}
	layer, layerErr := archive(files)
	config, configErr := json.Marshal(map[string]any{
		"architecture": runtime.GOARCH,
		"os":           "linux",
		"config":       map[string]any{"User": user, "Entrypoint": command, "Env": []string{"PATH=/usr/local/bin"}},
		"rootfs":       map[string]any{"type": "layers", "diff_ids": []string{fmt.Sprintf("sha256:%x", sha256.Sum256(layer))}},
	})
	manifest, manifestErr := json.Marshal([]map[string]any{
		{"Config": "config.json", "RepoTags": []string{i.name}, "Layers": []string{"layer.tar"}},
	})
	whole, wholeErr := archive(map[string][]byte{"layer.tar": layer, "config.json": config, "manifest.json": manifest})
	return errors.Join(layerErr, configErr, manifestErr, wholeErr, os.WriteFile(path, whole, 0o644))
}

func archive(files map[string][]byte) ([]byte, error) {
	var buffer bytes.Buffer
	writer := tar.NewWriter(&buffer)
	for name, content := range files {
		if err := writer.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(content))}); err != nil {
			return nil, err
		}
		if _, err := writer.Write(content); err != nil {
			return nil, err
		}
	}
	err := writer.Close()
	return buffer.Bytes(), err
}
