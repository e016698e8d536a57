// Exports a member's status through the manager's metrics endpoint.

package shardmanager

import (
	"github.com/prometheus/client_golang/prometheus"

	"weir.dev/controllers/sharding"
)

type collector struct {
	status                  func() sharding.Status
	slots, members, dropped *prometheus.Desc
}

func newCollector(group string, status func() sharding.Status) *collector {
	labels := prometheus.Labels{"group": group}
	return &collector{
		status: status,
		slots: prometheus.NewDesc("weir_sharding_slots",
			"Slots by state: free in the group, or syncing, open or draining in this member.", []string{"state"}, labels),
		members: prometheus.NewDesc("weir_sharding_members", "Members of the group.", nil, labels),
		dropped: prometheus.NewDesc("weir_sharding_dropped_objects_total",
			"Objects of other members that the server sent and this member dropped.", nil, labels),
	}
}

func (c *collector) Describe(out chan<- *prometheus.Desc) { prometheus.DescribeByCollect(c, out) }

func (c *collector) Collect(out chan<- prometheus.Metric) {
	s := c.status()
	for state, count := range map[string]int{"free": s.Free, "syncing": s.Syncing, "open": s.Open, "draining": s.Draining} {
		out <- prometheus.MustNewConstMetric(c.slots, prometheus.GaugeValue, float64(count), state)
	}
	out <- prometheus.MustNewConstMetric(c.members, prometheus.GaugeValue, float64(s.Members))
	out <- prometheus.MustNewConstMetric(c.dropped, prometheus.CounterValue, float64(s.Dropped))
}
