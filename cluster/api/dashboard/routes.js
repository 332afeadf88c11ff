// Lists the dashboard's views. `path` is what follows "#/"; a part that begins with ":" becomes a member
// of `params`. Rows with `nav` are in the navigation, in this order. A view's module exports as
// default a component with the props {params, query}; it is loaded when it is first opened. Views
// of the whole cluster (`isWhole`) are not for deploy tokens, which see their stacks only.

export const ROUTES = [
  { path: "", nav: "Overview", load: () => import("./views/overview.js") },
  { path: "stacks", nav: "Stacks", load: () => import("./views/stacks.js") },
  { path: "stacks/:name", parent: "stacks", load: () => import("./views/stack.js") },
  { path: "services/:id", parent: "stacks", load: () => import("./views/service.js") },
  { path: "nodes", nav: "Nodes", load: () => import("./views/nodes.js") },
  { path: "nodes/:id", parent: "nodes", load: () => import("./views/node.js") },
  { path: "networks", nav: "Networks", load: () => import("./views/networks.js") },
  { path: "networks/:id", parent: "networks", load: () => import("./views/network.js") },
  { path: "volumes", nav: "Volumes", load: () => import("./views/volumes.js") },
  { path: "images", nav: "Images", isWhole: true, load: () => import("./views/images.js") },
  { path: "secrets", nav: "Secrets", load: () => import("./views/secrets.js") },
  { path: "activity", nav: "Activity", isWhole: true, load: () => import("./views/activity.js") },
  { path: "doctor", nav: "Doctor", isWhole: true, load: () => import("./views/findings.js") },
];

// `path` as it is in the address: a name in it may have an encoded slash.
export function findRoute(path) {
  const parts = path.split("/");
  for (const route of ROUTES) {
    const wanted = route.path.split("/");
    if (wanted.length !== parts.length) continue;
    const params = {};
    const fits = wanted.every((part, at) => {
      if (!part.startsWith(":")) return part === parts[at];
      params[part.slice(1)] = decode(parts[at]);
      return parts[at] !== "";
    });
    if (fits) return { route, params };
  }
  return null;
}

function decode(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}
