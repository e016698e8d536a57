// Finds what is wrong with a process. `ready` alone does not tell: weir stays ready while it can serve anything.

/**
 * @typedef {import("./page.js").Status} Status
 * @typedef {{color: "bad" | "warning", text: string}} Problem
 */

/** @type {(text: string) => Problem} */
const bad = (text) => ({ color: "bad", text });

/** @type {(text: string) => Problem} */
const warning = (text) => ({ color: "warning", text });

/**
 * @param {Status} status
 * @returns {Problem[]} The worst come first.
 */
export function findProblems(status) {
  const expected = expectedReplicas(status);
  const expired = Object.entries(status.certificates).filter(([, { notAfter }]) => notAfter < Date.now() / 1000);
  const problems = [
    ...status.failingChecks.map((check) => bad(`The readiness check "${check}" fails.`)),
    ...apiserverProblems(status.apiservers),
    ...status.shards.flatMap((shard) => shardProblems(shard, expected)),
    ...status.unreachableNodes.map((node) => warning(`The shard node ${node} is unreachable.`)),
    ...mirrorProblems(status.mirrors),
    ...expired.map(([name]) => bad(`The certificate "${name}" has expired.`)),
    ...retryProblems(status.retries),
  ];
  return ["bad", "warning"].flatMap((color) => problems.filter((problem) => problem.color === color));
}

/**
 * The replicas that each shard should have. A proxy is not told, and does not know the shard of an unreachable node, so
 * this assumes that all shards have equally many.
 * @param {Status} status
 * @returns {number}
 */
export function expectedReplicas({ shards, unreachableNodes }) {
  const connected = shards.map((shard) => shard.nodes.length);
  const all = connected.reduce((sum, nodes) => sum + nodes, unreachableNodes.length);
  return Math.max(Math.floor(all / Math.max(shards.length, 1)), ...connected);
}

/**
 * The state of a shard, which is `degraded` if the shard is available but lacks a replica.
 * @type {(shard: Status["shards"][number], expected: number) => string}
 */
export const shardState = ({ state, nodes }, expected) => (state === "available" && nodes.length < expected ? "degraded" : state);

/**
 * @param {Status["shards"][number]} shard
 * @param {number} expected
 * @returns {Problem[]}
 */
function shardProblems(shard, expected) {
  const name = `Shard ${shard.index}/${shard.count}`;
  const state = shardState(shard, expected);
  if (state === "unavailable") return [bad(`${name} has no node.`)];
  return state === "degraded" ? [warning(`${name} has ${shard.nodes.length} of ${expected} replicas.`)] : [];
}

/**
 * @param {Status["apiservers"]} apiservers
 * @returns {Problem[]}
 */
function apiserverProblems(apiservers) {
  const down = apiservers.filter(({ state }) => state === "not ready").map(({ address }) => address);
  if (down.length > 0 && down.length === apiservers.length) return [bad(`No apiserver is ready: ${down.join(", ")}.`)];
  return down.map((address) => warning(`The apiserver ${address} is not ready.`));
}

/**
 * A mirror that loads is no problem, since mirrors start on demand.
 * @param {Status["mirrors"]} mirrors
 * @returns {Problem[]}
 */
function mirrorProblems(mirrors) {
  return Object.entries({ stale: bad, outdated: warning, refused: warning }).flatMap(([state, problem]) => {
    const names = mirrors.filter((mirror) => mirror.state === state).map(({ resource, encoding }) => `${resource} (${encoding})`);
    return names.length > 0 ? [problem(`These mirrors are ${state}: ${[...new Set(names)].join(", ")}.`)] : [];
  });
}

/**
 * The status lists every recent failure. A problem is an operation that the log reports, and that has not succeeded since.
 * @param {Status["retries"]} retries
 * @returns {Problem[]}
 */
function retryProblems(retries) {
  const failing = retries.filter(({ logged, recovered }) => logged && !recovered);
  // Apiservers and shard nodes have messages of their own.
  const operations = new Set(failing.map(({ operation }) => operation).filter((name) => !["apiserver", "shard node"].includes(name)));
  return [...operations].map((name) => warning(`The operation "${name}" keeps failing; the log has its error.`));
}
