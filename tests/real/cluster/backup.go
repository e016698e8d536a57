// On-demand etcd backups.

package cluster

import "context"

// Backup copies etcd's data for Restore. It replaces Options.Backup where the copy must hold a test's own objects.
func (c *Cluster) Backup(ctx context.Context) error { return c.saveData(ctx) }
