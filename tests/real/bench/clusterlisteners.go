// Starting and asking the listeners of the cluster subcommand.

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"

	"weir.dev/tests/real/internal/kubemark"
)

// issueTokens adds tokens until there are so many.
func (r *clusterRun) issueTokens(ctx context.Context, count int) error {
	tokens := make([]string, count-len(r.tokens))
	err := inParallel(len(tokens), 4, func(n int) (err error) {
		tokens[n], err = r.cluster.ProxyToken(ctx)
		return err
	})
	r.tokens = append(r.tokens, tokens...)
	return err
}

func (t *clusterTurn) listenerCount() int { return t.size - t.plan.nodes }

// startListeners waits until all their watches are open. They have no forwarders.
func (t *clusterTurn) startListeners(ctx context.Context) error {
	if t.listenerCount() == 0 {
		return nil
	}
	self, errSelf := os.Executable()
	input, errInput := json.Marshal(listenersInput{t.cluster.Endpoint(), t.tokens[:t.listenerCount()]})
	if err := errors.Join(errSelf, errInput); err != nil {
		return err
	}
	command := exec.Command(self, listenersCommand)
	command.Stdin, command.Env = bytes.NewReader(input), []string{"GOMAXPROCS=1", "GOGC=300"}
	process, err := t.cluster.StartProcess(kubemark.Listeners, listenersCommand, command)
	if err != nil {
		return err
	}
	err = process.Await(ctx, func() error {
		_, err := fetchListenerStatus()
		return err
	})
	if err != nil {
		return err
	}
	_, err = t.awaitListeners(ctx, func(s listenerStatus) bool { return s.Opened == 2*int64(t.listenerCount()) })
	return err
}

// awaitListeners waits for a status, and fails at once if a watch has failed. Without listeners it does nothing.
func (t *clusterTurn) awaitListeners(ctx context.Context, isReached func(listenerStatus) bool) (status listenerStatus, err error) {
	if t.listenerCount() == 0 {
		return status, nil
	}
	err = t.cluster.Await(ctx, "the listeners", func() (err error) {
		if status, err = fetchListenerStatus(); err == nil && status.Error == "" && !isReached(status) {
			err = fmt.Errorf("%+v", status)
		}
		return err
	})
	if err == nil && status.Error != "" {
		err = errors.New("a listener's watch has failed: " + status.Error)
	}
	return status, err
}

func fetchListenerStatus() (status listenerStatus, err error) {
	response, err := (&http.Client{Timeout: requestTimeout}).Get("http://" + listenersAddress)
	if err != nil {
		return status, err
	}
	defer response.Body.Close()
	err = json.NewDecoder(response.Body).Decode(&status)
	return status, err
}
