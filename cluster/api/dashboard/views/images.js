// Images: those that services run, those that were pushed to the cluster, and the disks of nodes.

import { Ago, Badge, Card, Empty, html, Page, Table, useMemo, Waiting } from "../components.js";
import { bytes, count, image, userName } from "../format.js";
import { usePolled } from "../polled.js";
import { useLive } from "../store.js";

export default function Images() {
  const live = useLive("services");
  const pushed = usePolled("/stackyard/images", {}, { everyS: 30 });
  const nodes = usePolled("/stackyard/images/nodes", {}, { everyS: 0 });
  const used = useMemo(() => live.isReady && usedOf(live.services), [live.isReady, live.services]);
  if (!live.isReady) return html`<${Waiting} on=${live} />`;
  return html`<${Page} title="Images" over=${`${count(used.length, "image")} in use`}>
    <${Card} title="In use">
      <${Table}
        caption="Images in use"
        columns=${USED}
        rows=${used}
        sortBy=${{ column: "Image" }}
        empty=${html`<${Empty} title="No service runs" />`}
      />
    </${Card}>
    <div class="columns">
      <${Card} title="Pushed to the cluster">
        ${pushed.isReady ? html`<${Pushed} images=${pushed.data} />` : html`<${Waiting} on=${pushed} />`}
      </${Card}>
      <${Card} title="On the nodes">
        ${nodes.isReady ? html`<${OnNodes} nodes=${nodes.data} />` : html`<${Waiting} on=${nodes} />`}
      </${Card}>
    </div>
  </${Page}>`;
}

function usedOf(services) {
  const found = new Map();
  for (const service of services) {
    const one = found.get(service.image) ?? { id: service.image, services: [], running: 0 };
    one.services.push(service.name);
    one.running += service.running;
    found.set(service.image, one);
  }
  return [...found.values()];
}

const USED = [
  { title: "Image", cell: (one) => html`<span title=${one.id}>${image(one.id)}</span>`, value: (one) => image(one.id), class: "name" },
  { title: "Services", cell: (one) => one.services.join(", "), value: (one) => one.services.join() },
  { title: "Tasks", align: "end", value: (one) => one.running },
];

function Pushed({ images }) {
  return html`<${Table}
    caption="Images that were pushed to the cluster"
    columns=${PUSHED}
    rows=${images}
    rowId=${(one) => `${one.Name} ${one.Digest} ${one.Author}`}
    empty=${html`<${Empty} title="None">
      <code>stack deploy --build</code> builds images and pushes them to the cluster: no registry is needed.
    </${Empty}>`}
  />`;
}

const PUSHED = [
  { title: "Image", cell: (one) => html`<span title=${one.Digest}>${one.Name}</span>`, value: (one) => one.Name },
  { title: "Size", align: "end", value: (one) => one.Size, format: bytes },
  { title: "Pushed", cell: (one) => html`<${Ago} time=${Date.parse(one.PushedAt)} />`, value: (one) => one.PushedAt },
  { title: "By", minor: true, value: (one) => userName(one.Author) },
  { title: "For stacks", minor: true, cell: (one) => one.Stacks.join(", "), value: (one) => one.Stacks.join() },
];

function OnNodes({ nodes }) {
  return html`<${Table}
    caption="Images on the nodes"
    columns=${NODES}
    rows=${nodes}
    rowId=${(one) => one.NodeID}
    sortBy=${{ column: "Node" }}
    empty=${html`<${Empty} title="No node has responded" />`}
  />`;
}

const NODES = [
  { title: "Node", cell: (one) => html`<a href=${`#/nodes/${one.NodeID}`}>${one.Node}</a>`, value: (one) => one.Node },
  {
    title: "Images",
    align: "end",
    cell: (one) => (one.Error ? html`<${Badge} kind="bad" title=${one.Error}>no answer</${Badge}>` : one.Images),
    value: (one) => one.Images,
  },
  { title: "Unused", align: "end", cell: (one) => (one.Error ? "–" : one.Unused), value: (one) => one.Unused },
  { title: "Disk free", align: "end", cell: (one) => (one.Error ? "–" : bytes(one.FreeBytes)), value: (one) => one.FreeBytes },
];
