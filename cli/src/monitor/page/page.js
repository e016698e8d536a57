// Polls the reports on the admin port and shows them. Their strings enter the document only as text nodes.

import { drawChart } from "./chart.js";
import { expectedReplicas, findProblems, shardState } from "./health.js";

/**
 * The reports, as cli/src/report and cli/src/monitor/history.rs define them.
 * @typedef {{objects: number | null, bytes: number | null, encodedBytes: number | null}} Size
 * @typedef {{requests: number, explanation: string, remedy: string | null, resources: string[]}} Cause
 * @typedef {object} Status
 * @property {string} version
 * @property {string} role
 * @property {boolean} ready
 * @property {string[]} failingChecks
 * @property {number} uptimeSeconds
 * @property {{total: number, reads: number, hits: number, listedUpstream: number, passed: number} | null} requests
 * @property {{resource: string, sent: number, notScanned: number, readUpstream: number, scannedUpstream: number}[]} work
 * @property {Record<string, number> | null} failedRequests
 * @property {{purpose: string, requests: number}[]} ownRequests
 * @property {(Size & {resource: string, version: string, encoding: string, state: string, secondsSinceContact: number | null})[]} mirrors
 * @property {(Size & {index: number, count: number, state: string, nodes: string[]})[]} shards
 * @property {{address: string, secondsSinceConnect: number, reconnects: number}[]} nodes
 * @property {string[]} unreachableNodes
 * @property {{address: string, state: string}[]} apiservers
 * @property {{operation: string, recovered: boolean, logged: boolean}[]} retries
 * @property {Record<string, {notAfter: number}>} certificates
 * @property {{resource: string, reads: number, hits: number, listedUpstream: number, passed: number, passedBecause: {reason: string}[]}[]} resources
 * @property {{reason: string, causes: Cause[]}[]} passed
 * @property {{enabled: boolean, authorizers: string, reason: string, remedy: string | null} | null} localAuthorization
 *
 * @typedef {{uptimeSeconds: number, reads: number, hits: number, listedUpstream: number, passed: number, own: number}} Sample
 * @typedef {{cost: number, requests: number, passed: number, failed: number, bytes: number, sent: number, maxUncountedCost: number}} Usage
 * @typedef {Usage & Record<"verb" | "resource" | "namespace" | "labelSelector" | "fieldSelector" | "shardSelector", string>} Operation
 * @typedef {{windowSeconds: number, total: {cost: number}, clients: (Usage & {user: string, userAgent: string, operations: Operation[]})[]}} Top
 * @typedef {Node | string} Content
 * @typedef {{status: Status, history: Sample[], top: Top | null, fetchedAt: number}} Reports
 */

const POLL_MILLISECONDS = 2500;
const TIMEOUT_MILLISECONDS = 10000;
const SHOWN_CLIENTS = 10;
const SHOWN_OPERATIONS = 3;
const SHOWN_RESOURCES = 5;
const SHOWN_WORK = 10;

/** @type {Record<string, string>} */
const STATE_COLORS = { ready: "good", local: "good", available: "good", loading: "warning", outdated: "warning", degraded: "warning" };

/** @type {Reports | null} */
let reports = null;
/** Whether the last poll has succeeded. */
let isCurrent = false;

/** Fetches and shows all reports. While weir does not respond, the last ones stay, in gray and with times of day. */
async function refresh() {
  try {
    const [status, history, top] = await Promise.all([get("status"), get("history"), get("top")]);
    reports = { status, history, top, fetchedAt: Date.now() };
    isCurrent = true;
    showReports(reports);
    showHealth(status);
  } catch (error) {
    isCurrent = false;
    const last = reports ? ` The figures below are those of ${dateAndTime(new Date(reports.fetchedAt))}.` : "";
    show("#error", `No current data from weir (${error}). Retrying.${last}`);
    find("#problems").hidden = true;
    show("#readiness", state("not responding"));
    if (reports) showReports(reports);
  } finally {
    find("#error").hidden = isCurrent;
    setTimeout(refresh, POLL_MILLISECONDS);
  }
}

/** @param {Reports} reports */
function showReports({ status, history, top }) {
  showStatus(status);
  if (!status.requests) return;
  showHistory(history);
  showTop(top);
}

/**
 * Names the moment `age` seconds before the reports. `relative` would soon be false if they are not current.
 * @param {number} age
 * @param {string} relative
 * @returns {string}
 */
function moment(age, relative) {
  if (isCurrent || !reports) return relative;
  const time = new Date(reports.fetchedAt - 1000 * age);
  const isSameDay = time.toDateString() === new Date(reports.fetchedAt).toDateString();
  return isSameDay ? time.toLocaleTimeString("en-GB") : dateAndTime(time);
}

/**
 * @param {string} path
 * @returns {Promise<any>} The report, or `null` if this browser may not read it.
 */
async function get(path) {
  const response = await fetch(path, { signal: AbortSignal.timeout(TIMEOUT_MILLISECONDS) });
  if (path === "top" && response.status === 403) return null;
  if (!response.ok) throw new Error(`/${path} responded with ${response.status}`);
  return response.json();
}

/** @param {Status} status */
function showStatus(status) {
  find("main").hidden = false;
  for (const section of document.querySelectorAll(".clients-only")) section.toggleAttribute("hidden", !status.requests);
  const started = moment(status.uptimeSeconds, `${duration(status.uptimeSeconds)} ago`);
  show("#process", `${status.role} · version ${status.version} · started ${started}`);
  showWork(status);
  show("#tiles", ...tiles(status));

  const mirrors = status.mirrors.map((mirror) => [
    element("span", "", mirror.resource, " ", element("small", "", `${mirror.version} ${mirror.encoding}`)),
    state(mirror.state),
    ...size(mirror),
    mirror.secondsSinceContact === null ? "–" : moment(mirror.secondsSinceContact, `${mirror.secondsSinceContact.toFixed(1)} s ago`),
  ]);
  const noMirrors = "None. A watch, a repeated list or --mirror starts one.";
  show("#mirrors", table(["Resource", "State", "#Objects", "#Size", "#Contact"], mirrors, noMirrors));

  const isRemote = status.shards.some((shard) => shard.state !== "local");
  const replicas = expectedReplicas(status);
  const shards = status.shards.map((shard) => [
    `${shard.index}/${shard.count}`,
    state(shardState(shard, replicas)),
    ...size(shard),
    ...(isRemote ? [sessions(status.nodes.filter((node) => shard.nodes.includes(node.address)))] : []),
  ]);
  const unreachable = status.unreachableNodes.map((node) => element("p", "bad", `${node} is unreachable.`));
  const shardColumns = ["Shard", "State", "#Objects", "#Size", ...(isRemote ? ["Nodes"] : [])];
  show("#shards", table(shardColumns, shards, "This process has no shards."), ...unreachable);

  const reads = status.resources.map((row) => [
    row.resource,
    count(row.reads),
    share(row.hits - row.listedUpstream, row.reads),
    count(row.listedUpstream),
    element("span", "muted", row.passedBecause.map(({ reason }) => reason).join(", ")),
  ]);
  show("#reads", table(["Resource", "#Reads", "#Hit ratio", "#Listed upstream", "Passed because"], reads, "No reads yet."));

  const passed = status.passed.flatMap(({ reason, causes }) => causes.map((cause) => [reason, count(cause.requests), explain(cause)]));
  show("#passed", table(["Reason", "#Requests", "Explanation"], passed, "Nothing has been passed through."));
}

/**
 * Sets the work that mirrors did beside the work that weir caused. Objects and scanned Events are never added up.
 * @param {Status} status
 */
function showWork({ role, requests, work }) {
  const reader = role === "proxy" ? "this proxy" : "weir";
  const hasScans = work.some((row) => row.notScanned > 0 || row.scannedUpstream > 0);
  /** @type {{name: string, field: Exclude<keyof Status["work"][number], "resource">, isGain: boolean, isScan: boolean}[]} */
  const all = [
    { name: "Sent by mirrors", field: "sent", isGain: true, isScan: false },
    { name: `Read by ${reader}`, field: "readUpstream", isGain: false, isScan: false },
    { name: "Scans avoided", field: "notScanned", isGain: true, isScan: true },
    { name: `Scanned for ${reader}`, field: "scannedUpstream", isGain: false, isScan: true },
  ];
  const columns = all.filter(({ isGain, isScan }) => (requests || !isGain) && (hasScans || !isScan));
  const rows = work.slice(0, SHOWN_WORK).map((row) => [
    row.resource,
    ...columns.map(({ field, isGain, isScan }) => {
      if (isScan && row.notScanned === 0 && row.scannedUpstream === 0) return "–";
      return element(isGain ? "strong" : "span", "", count(row[field]));
    }),
  ]);
  const notes = [
    requests
      ? `The objects and watch events that mirrors sent to clients, beside those that ${reader} read from the apiserver.`
      : "The objects and watch events that this shard node read from the apiserver. The proxies count what clients got.",
    work.length > SHOWN_WORK ? `These are the ${SHOWN_WORK} of ${work.length} resources with the largest gain.` : "",
    hasScans ? "Scans are the Events that etcd goes through for a list, whatever the list returns." : "",
    role === "proxy" ? "A proxy does not know what its shard nodes read; `weir status` with a kubeconfig adds up all pods." : "",
  ];
  const names = ["Resource", ...columns.map(({ name }) => `#${name}`)];
  show("#work", table(names, rows, "Nothing has been sent or read yet."), element("p", "muted", ...prose(notes.join(" "))));
}

/**
 * The header is green only if there is no problem.
 * @param {Status} status
 */
function showHealth(status) {
  const problems = findProblems(status);
  const summary = !status.ready ? "not ready" : problems.length > 0 ? "degraded" : "ready";
  show("#readiness", element("span", `state ${problems[0]?.color ?? "good"}`, summary));
  show("#problems", ...problems.map(({ color, text }) => element("div", color, text)));
  find("#problems").hidden = problems.length === 0;
}

/**
 * The nodes of a shard, each with the age of the proxy's session.
 * @param {Status["nodes"]} nodes
 * @returns {Content}
 */
function sessions(nodes) {
  const lines = nodes.map(({ address, secondsSinceConnect, reconnects }) => {
    const [color, verb] = reconnects > 0 ? ["warning", "reconnected"] : ["", "connected"];
    const connected = moment(secondsSinceConnect, `${duration(secondsSinceConnect)} ago`);
    return element("div", "", address, element("small", color, `${verb} ${connected}`));
  });
  return lines.length > 0 ? element("div", "", ...lines) : "–";
}

/**
 * @param {Cause} cause
 * @returns {HTMLElement}
 */
function explain({ explanation, remedy, resources }) {
  const lines = [explanation];
  const more = resources.length > SHOWN_RESOURCES ? ` and ${resources.length - SHOWN_RESOURCES} more` : "";
  if (resources.length > 0) lines.push(`Resources: ${resources.slice(0, SHOWN_RESOURCES).join(", ")}${more}`);
  if (remedy) lines.push(`Remedy: ${remedy}`);
  return element("small", "", ...lines.map((line) => element("div", "", ...prose(line))));
}

/**
 * Shows the commands in backticks as code. It is for weir's own messages, which are written for a terminal.
 * @type {(text: string) => Content[]}
 */
const prose = (text) => text.split(/`([^`]*)`/).map((part, index) => (index % 2 === 1 ? element("code", "", part) : part));

/**
 * @param {Status} status
 * @returns {HTMLElement[]}
 */
function tiles({ requests, failedRequests, ownRequests, mirrors, localAuthorization: local }) {
  const ready = mirrors.filter((mirror) => mirror.state === "ready");
  const stored = mirrors.reduce((sum, mirror) => sum + (mirror.bytes ?? 0), 0);
  const encoded = mirrors.reduce((sum, mirror) => sum + (mirror.encodedBytes ?? 0), 0);
  const held = stored ? `${bytes(stored)} in memory` : encoded ? `${bytes(encoded)} of objects on the nodes` : "";
  const mirrorTile = tile("Mirrors ready", `${ready.length} of ${mirrors.length}`, held);
  if (!requests || !local) {
    const own = count(ownRequests.reduce((sum, own) => sum + own.requests, 0));
    const purposes = ownRequests.map((own) => `${own.purpose} ${count(own.requests)}`);
    return [mirrorTile, tile("Requests to the apiserver", own, purposes.join(", "))];
  }
  const remedy = local.remedy ? `; ${local.remedy}` : "";
  const { reads, hits, listedUpstream } = requests;
  const listed = listedUpstream > 0 ? `; ${count(listedUpstream)} watches got their initial events from the apiserver` : "";
  const failures = Object.values(failedRequests ?? {}).reduce((sum, requests) => sum + requests, 0);
  const failed = failures > 0 ? `; failed requests: ${count(failures)}` : "";
  return [
    tile("Hit ratio", percent(hits - listedUpstream, reads), `of ${count(reads)} reads since the start${listed}${failed}`),
    mirrorTile,
    tile("Local authorization", local.enabled ? "On" : "Off", local.enabled ? `for ${local.authorizers}` : local.reason + remedy),
  ];
}

/** @param {Sample[]} samples */
function showHistory(samples) {
  const now = samples[samples.length - 1].uptimeSeconds;
  /** @param {(rate: (counter: keyof Sample) => number) => number | null} value */
  const points = (value) =>
    samples.slice(1).map((end, index) => {
      const start = samples[index];
      const seconds = Math.max(end.uptimeSeconds - start.uptimeSeconds, 0.001);
      const rate = (/** @type {keyof Sample} */ counter) => (end[counter] - start[counter]) / seconds;
      return { from: now - start.uptimeSeconds, to: now - end.uptimeSeconds, value: value(rate) };
    });
  const hitRatio = points((rate) => {
    const served = Math.max(0, rate("hits") - rate("listedUpstream"));
    return rate("reads") > 0 ? Math.min(100, (100 * served) / rate("reads")) : null;
  });
  showChart("#hit-ratio", { unit: "% of reads", max: 100, series: [{ name: "hit ratio", points: hitRatio }] });
  const series = [
    { name: "served by mirrors", points: points((rate) => Math.max(0, rate("hits") - rate("listedUpstream"))) },
    { name: "passed through", points: points((rate) => rate("passed")) },
    { name: "weir's own", points: points((rate) => rate("own")) },
  ];
  showChart("#requests", { unit: "requests per second", series });
}

/**
 * @param {string} selector
 * @param {Omit<import("./chart.js").Chart, "width" | "moment">} chart
 */
function showChart(selector, chart) {
  const legend = chart.series.map(({ name }, index) => element("span", `state series-${index}`, name));
  const width = Math.max(find(selector).clientWidth, 240);
  /** @type {(age: number) => string} */
  const ago = (age) => (age === 0 ? "now" : age % 60 === 0 ? `${age / 60} min ago` : `${Math.round(age)} s ago`);
  show(selector, drawChart({ ...chart, width, moment: (age) => moment(age, ago(age)) }), element("div", "legend", ...legend));
}

/** @param {Top | null} top */
function showTop(top) {
  if (!top) {
    const hint = "Users and selectors are shown only to loopback peers. Use kubectl port-forward, and open localhost.";
    show("#top", element("p", "muted", hint));
    return;
  }
  /** @type {(name: Content, usage: Usage) => Content[]} */
  const row = (name, usage) => [
    name,
    share(usage.cost, top.total.cost, usage.maxUncountedCost > 0 ? "≥ " : ""),
    ...[usage.sent, usage.requests, usage.passed, usage.failed].map(count),
    bytes(usage.bytes),
  ];
  const rows = top.clients.slice(0, SHOWN_CLIENTS).flatMap((client) => {
    // Each bdi keeps right-to-left text from moving its neighbors.
    const name = element("span", "", element("bdi", "", element("strong", "", client.user)), element("bdi", "", client.userAgent));
    const operations = client.operations.slice(0, SHOWN_OPERATIONS);
    return [row(name, client), ...operations.map((operation) => row(element("code", "", describe(operation)), operation))];
  });
  const columns = ["User, user agent and operations", "#Cost", "#Sent by mirrors", "#Requests", "#Passed", "#Failed", "#Bytes"];
  show("#top-window", `${duration(top.windowSeconds)} until ${moment(0, "now")}; cost is response bytes plus 64 KiB for each request`);
  show("#top", table(columns, rows, "No client has sent a request."));
}

/**
 * An operation in the manner of a kubectl command line.
 * @param {Operation} operation
 * @returns {string}
 */
function describe({ verb, resource, namespace, labelSelector, fieldSelector, shardSelector }) {
  const options = { "-n": namespace, "-l": labelSelector, "--field-selector": fieldSelector, shardSelector };
  const given = Object.entries(options).filter(([, value]) => value);
  return [verb, resource, ...given.flat()].join(" ");
}

/**
 * @param {string[]} columns A leading `#` marks a column of numbers.
 * @param {Content[][]} rows
 * @param {string} ifEmpty
 * @returns {HTMLElement}
 */
function table(columns, rows, ifEmpty) {
  if (rows.length === 0) return element("p", "muted", ifEmpty);
  const names = columns.map((name) => name.replace("#", ""));
  /** @type {(tag: string, content: Content, index: number) => HTMLElement} */
  const cell = (tag, content, index) => {
    const node = element(tag, columns[index].startsWith("#") ? "number" : "", content);
    // In a narrow card, each cell shows the name of its column.
    node.dataset.column = names[index];
    return node;
  };
  /** @type {(tag: string, cells: Content[]) => HTMLElement} */
  const row = (tag, cells) => element("tr", "", ...cells.map((content, index) => cell(tag, content, index)));
  return element("table", "", row("th", names), ...rows.map((cells) => row("td", cells)));
}

/** @type {(name: string, value: string, detail: string) => HTMLElement} */
const tile = (name, value, detail) =>
  element("div", "tile", element("span", "muted", name), element("strong", "", value), element("small", "", ...prose(detail)));

/** @type {(name: string) => HTMLElement} */
const state = (name) => element("span", `state ${STATE_COLORS[name] ?? "bad"}`, name);

/** @type {(size: Size) => string[]} */
const size = (size) => (size.objects === null ? ["–", "–"] : [count(size.objects), bytes(size.bytes ?? size.encodedBytes ?? 0)]);

/**
 * A percentage with a bar.
 * @param {number} part
 * @param {number} whole
 * @param {string} [prefix]
 * @returns {HTMLElement}
 */
function share(part, whole, prefix = "") {
  const fill = element("span", "");
  fill.style.width = `${(100 * part) / Math.max(whole, 1)}%`;
  return element("span", "share", element("span", "bar", fill), element("span", "", prefix + percent(part, whole)));
}

/**
 * Rounds down, so that 100% means all.
 * @type {(part: number, whole: number) => string}
 */
const percent = (part, whole) => (whole > 0 ? `${(Math.floor((1000 * part) / whole) / 10).toFixed(1)}%` : "–");

/** @type {(time: Date) => string} */
const dateAndTime = (time) => time.toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" });

/** @type {(number: number) => string} */
const count = (number) => number.toLocaleString("en");

/**
 * @param {number} bytes
 * @returns {string}
 */
function bytes(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(bytes, 1)) / 10));
  return `${(bytes / 1024 ** power).toFixed(power > 0 ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/**
 * @param {number} seconds
 * @returns {string}
 */
function duration(seconds) {
  const [minutes, hours, days] = [60, 3600, 86400].map((unit) => Math.floor(seconds / unit));
  if (days > 0) return `${days} d ${hours % 24} h`;
  if (hours > 0) return `${hours} h ${minutes % 60} min`;
  return minutes > 0 ? `${minutes} min ${seconds % 60} s` : `${seconds} s`;
}

/**
 * @param {string} tag
 * @param {string} className
 * @param {...Content} children
 * @returns {HTMLElement}
 */
function element(tag, className, ...children) {
  const node = document.createElement(tag);
  if (className) node.className = className;
  node.append(...children);
  return node;
}

/** @type {(selector: string) => HTMLElement} */
const find = (selector) => /** @type {HTMLElement} */ (document.querySelector(selector));

/**
 * Sets an element's content.
 * @type {(selector: string, ...children: Content[]) => void}
 */
const show = (selector, ...children) => update(find(selector), element("div", "", ...children));

/**
 * Gives `shown` the children of `wanted`. The nodes that have not changed stay, and so does a selection in them.
 * @param {Node} shown
 * @param {Node} wanted
 */
function update(shown, wanted) {
  const old = [...shown.childNodes];
  for (const child of [...wanted.childNodes]) {
    const current = old.shift();
    if (!current) shown.appendChild(child);
    else if (current.cloneNode().isEqualNode(child.cloneNode())) update(current, child);
    else current.replaceWith(child);
  }
  for (const node of old) node.remove();
}

refresh();
