// Command cilium-agent is Cilium's agent without a datapath: its own control plane and Kubernetes client, on its own fake
// datapath. It takes the flags of Cilium's agent, and serves its state over HTTP. install-cilium.sh builds it.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"

	"github.com/cilium/hive/cell"
	"github.com/spf13/cobra"

	agent "github.com/cilium/cilium/daemon/cmd"
	"github.com/cilium/cilium/pkg/dial"
	"github.com/cilium/cilium/pkg/hive"
	"github.com/cilium/cilium/pkg/k8s/client"
	"github.com/cilium/cilium/pkg/k8s/synced"
	"github.com/cilium/cilium/pkg/kvstore"
	"github.com/cilium/cilium/pkg/kvstore/store"
	"github.com/cilium/cilium/pkg/labelsfilter"
	"github.com/cilium/cilium/pkg/logging"
	"github.com/cilium/cilium/pkg/metrics"
	"github.com/cilium/cilium/pkg/option"
	"github.com/cilium/cilium/pkg/policy"
)

func main() {
	var known knowledge
	h := hive.New(client.Cell, cell.Provide(awaitCRDs), kvstore.Cell(kvstore.DisabledBackendName), store.Cell, metrics.Cell,
		dial.ServiceResolverCell, withoutKernel, agent.ControlPlane, cell.Invoke(func(k knowledge) { known = k }))

	command := &cobra.Command{}
	printsDefinitions := command.Flags().Bool("print-definitions", false, "print the definitions that the operator would create, and exit")
	logger := configure(h, command)
	if *printsDefinitions {
		for _, name := range synced.AllCiliumCRDResourceNames() {
			fmt.Println(strings.TrimPrefix(name, synced.CRDResourceName("")))
		}
		return
	}
	// As root, Cilium's load balancer takes real BPF maps even in a test.
	if os.Getuid() == 0 {
		log.Fatal("run this as an unprivileged user")
	}
	must(h.Start(logger, context.Background()))
	must(serve(known))
}

// configure reads the flags and the directory of settings.
func configure(h *hive.Hive, command *cobra.Command) *slog.Logger {
	h.RegisterFlags(command.Flags())
	agent.InitGlobalFlags(logging.DefaultSlogLogger, command, h.Viper())
	must(command.ParseFlags(os.Args[1:]))
	option.InitConfig(logging.DefaultSlogLogger, command, "cilium-agent", "cilium", h.Viper())()
	// The agent would take these sizes from its BPF maps.
	option.Config.SetMapElementSizes(100, 100, 100, 100)
	option.Config.SetupLogging(h.Viper(), "cilium-agent")
	logger := logging.DefaultSlogLogger
	option.Config.Populate(logger, h.Viper())
	option.Config.PopulateEnableCiliumNodeCRD(logger, h.Viper())
	option.Config.DryMode = true
	option.Config.StateDir = option.Config.RunDir
	policy.SetPolicyEnabled(option.Config.EnablePolicy)
	must(labelsfilter.ParseLabelPrefixCfg(logger, nil, nil, ""))
	return logger
}

// serve prints the address at which it serves /synced and /state.
func serve(known knowledge) error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	fmt.Printf("serving the state at %s\n", listener.Addr())
	mux := http.NewServeMux()
	mux.HandleFunc("/synced", func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(known.isSynced()) })
	mux.HandleFunc("/state", func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(known.state()) })
	return http.Serve(listener, mux)
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
