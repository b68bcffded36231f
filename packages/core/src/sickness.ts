/** Says what is wrong with a node that runs, but is too slow to serve (docs/design/health.md). */

/** The parts of a node that can be sick. `datastore` is its connection to the datastore. */
export const nodeParts = ["disk", "process", "network", "datastore"] as const;
export type NodePart = (typeof nodeParts)[number];

/** Why a node does not serve. It reads as "the `part` of n1 `text`". */
export interface Sickness {
  readonly part: NodePart;
  /** Such as "takes 150 ms for a sync". */
  readonly text: string;
}

export function sicknessText({ part, text }: Sickness, node: string): string {
  return `the ${part === "datastore" ? "datastore connection" : part} of ${node} ${text}`;
}
