// Starting, backing up and restoring etcd.

package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"
)

// etcdServer is an etcd instance.
type etcdServer struct {
	name    string
	url     string // reused across restarts if possible: the apiservers have no other etcd URL
	process *Process
}

// Etcd is the running etcd.
func (c *Cluster) Etcd() *Process { return c.etcd.process }

// EtcdURL is where that etcd listens.
func (c *Cluster) EtcdURL() string { return c.etcd.url }

func (s *etcdServer) start(ctx context.Context, c *Cluster) error {
	var err error
	for range 3 {
		if err = s.startOnce(ctx, c); err == nil || ctx.Err() != nil {
			return err
		}
	}
	return err
}

func (s *etcdServer) startOnce(ctx context.Context, c *Cluster) error {
	if s.url == "" {
		port, err := freePort()
		if err != nil {
			return err
		}
		s.url = fmt.Sprintf("http://127.0.0.1:%d", port)
	}
	process, err := c.spawn(command{name: s.name, binary: c.Program("etcd"), args: []string{
		"--data-dir", c.file(s.name + ".data"),
		"--listen-client-urls", s.url, "--advertise-client-urls", s.url,
		"--listen-peer-urls", "http://127.0.0.1:0",
		"--unsafe-no-fsync", "--log-level", "error",
	}})
	if err != nil {
		return err
	}
	s.process = process
	if err := s.await(ctx); err != nil {
		process.Kill()
		s.url = ""
		return fmt.Errorf("%s: %w\n%s", s.name, err, process.Tail())
	}
	return nil
}

func (s *etcdServer) await(ctx context.Context) error {
	return poll(ctx, startTimeout, func() error {
		select {
		case <-s.process.Done():
			return permanentError{errors.New("exited during startup")}
		default:
		}
		response, err := http.Get(s.url + "/health")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("/health: %d", response.StatusCode)
		}
		return nil
	})
}

// etcdGrace is etcd's graceful shutdown timeout.
const etcdGrace = 10 * time.Second

// Backup stops etcd, copies its data for Restore, and restarts it. The apiservers only see a delay.
func (c *Cluster) Backup(ctx context.Context) error {
	c.etcd.process.Shutdown(etcdGrace)
	if err := os.CopyFS(c.file("etcd.saved"), os.DirFS(c.file("etcd.data"))); err != nil {
		return err
	}
	return c.etcd.start(ctx, c)
}

// Restore simulates disaster recovery: it stops the apiservers and etcd, restores etcd's data from the
// backup, and restarts them. Revisions after the backup are lost and will be reused for other changes.
func (c *Cluster) Restore(ctx context.Context) error {
	for _, instance := range c.Instances {
		instance.process.Kill()
	}
	c.etcd.process.Shutdown(etcdGrace)
	if err := os.RemoveAll(c.file("etcd.data")); err != nil {
		return err
	}
	if err := os.CopyFS(c.file("etcd.data"), os.DirFS(c.file("etcd.saved"))); err != nil {
		return err
	}
	if err := c.etcd.start(ctx, c); err != nil {
		return err
	}
	return c.startInstances(ctx, c.Instances)
}
