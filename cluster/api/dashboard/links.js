// Pure: where a browser reaches a published port.

// Of programs that a browser cannot talk to: mail, SSH, DNS, databases, queues.
const NOT_WEB = [21, 22, 25, 53, 110, 143, 389, 465, 587, 636, 993, 995, 1433, 1883, 3306, 5432, 5672, 6379, 9092, 11211, 27017];
const ANY = ["0.0.0.0", "::"];

// → an address, or "" if there is none. `tasks` are the service's; `server` is the name of the manager
// that serves the dashboard, and `fallback` the host for those who are not told the nodes' addresses.
export function linkOf(port, { nodes, tasks, server, fallback }) {
  if (port.protocol !== "tcp" || !port.published || NOT_WEB.includes(port.target)) return "";
  const running = new Set(tasks.filter(({ state }) => ["running", "unhealthy", "not listening"].includes(state)).map(({ nodeId }) => nodeId));
  const open = nodes.filter((node) => node.state === "ready" && (!port.isOfHost || running.has(node.id)));
  const node = open.find(({ name }) => name === server) ?? open[0];
  const isBound = port.addresses.length > 0 && !port.addresses.some((one) => ANY.includes(one));
  const host = isBound
    ? port.addresses.find((one) => !isLoopback(one))
    : node && (node.address || (node.name === server && !isLoopback(fallback) && fallback));
  if (!host) return "";
  const scheme = [port.target, port.published].some((one) => one === 443 || one === 8443) ? "https" : "http";
  return `${scheme}://${/^[^[].*:/.test(host) ? `[${host}]` : host}:${port.published}/`;
}

const isLoopback = (host) => /^(127\.|localhost$|\[?::1\]?$)/.test(host);
