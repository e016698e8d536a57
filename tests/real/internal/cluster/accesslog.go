// weir's access log, which tells a client whether it may repeat a read.

package cluster

import (
	"slices"

	"weir.dev/tests/real/internal/client"
)

// AccessLogFlag gives an access log to the endpoint of each weir that has the flag among its arguments.
const AccessLogFlag = "--access-log"

// accessLogTarget marks the lines of the access log.
const accessLogTarget = "weir::access"

// AccessLog returns the process's log, or nil if it was started without AccessLogFlag.
func (p *Process) AccessLog() client.AccessLog { return accessLog(p.Log, p.command.Args) }

func accessLog(file string, args []string) client.AccessLog {
	if !slices.Contains(args, AccessLogFlag) {
		return nil
	}
	return client.AccessLog{file}
}
