/** The exhaustive test of the topology finds deliberate bugs in the rules and in the steps. */
import { describe, expect, test } from "vitest";
import { applyRules, type TopologyChange } from "../src/topology/change.ts";
import { everywhere, type Placement } from "../src/topology/placement.ts";
import { noWrites, type TopologyState, withWrites } from "../src/topology/state.ts";
import { registryOf } from "./leader-admin.ts";
import { explore, requests, type Scenario } from "./topology-model.ts";

const { drains, merges, moves, removals, replacements, splits, switches } = requests;
type Bug = Pick<Scenario, "requests" | "rules" | "observe"> & Partial<Scenario>;

/** Returns rules that see the topology through `distort` for one type of change. */
function blind(type: TopologyChange["type"], distort: (state: TopologyState) => TopologyState): typeof applyRules {
  return (state, change) => applyRules(change.type === type ? distort(state) : state, change);
}

const placementsAs = (changed: Partial<Placement>) => (state: TopologyState) => ({
  ...state,
  placementOf: (shard: number) => ({ ...state.placementOf(shard), ...changed }),
});

const bugs: Readonly<Record<string, readonly [found: string, bug: Bug]>> = {
  "a move does not look for a split": [
    "T6",
    {
      requests: [...moves, ...splits],
      rules: blind("moveShard", (state) => ({ ...state, map: state.map?.with({ splits: [] }) })),
    },
  ],
  "a merge does not look for a split": [
    "T6",
    { requests: [...merges, ...splits], rules: blind("announceMerge", placementsAs({ split: undefined })) },
  ],
  "a move does not look for a removal": [
    "T5",
    {
      requests: [...moves, ...removals],
      rules: blind("moveShard", (state) => withWrites(state, { registry: registryOf(state.nodes) })),
    },
  ],
  "a removal ends while a shard has the node": [
    "T4",
    { requests: [...removals, ...moves], rules: blind("finishLeaving", placementsAs(everywhere)) },
  ],
  "a switch may name nodes that have lost the shard": [
    "T9",
    {
      requests: [...moves, ...switches],
      rules: blind("storeChain", (state) => ({
        ...placementsAs({ phase: "everywhere" })(state),
        groupsOf: (shard) => ({ ...state.groupsOf(shard), from: 0 }),
      })),
    },
  ],
  "a late step counts for a later request": [
    "relies on node",
    {
      requests: removals,
      rules: (state, change) =>
        applyRules(
          state,
          change.type === "releaseNode" ? { ...change, revision: state.placementOf(change.shard).revision } : change,
        ),
    },
  ],
  "the end of a replacement counts for a later removal": [
    "relies on node 1",
    {
      requests: [...replacements, ...removals.slice(0, 1)],
      rules: (state, change) => {
        const replacements = state.registry?.nodes[0]?.replacements ?? 0;
        return applyRules(state, change.type === "finishLeaving" ? { ...change, replacements } : change);
      },
    },
  ],
  "a cancelled move forgets that a node is leaving": [
    "relies on node",
    {
      requests: [...moves.slice(1), ...removals.slice(0, 1)],
      requestsMax: 3,
      rules: blind("cancelMove", (state) => withWrites(state, { registry: registryOf(state.nodes) })),
    },
  ],
  "a voter counts as having the data": [
    "is lost",
    {
      founders: [1],
      requests: [...removals.slice(0, 1), ...switches],
      observe: (log) => ({ ...log, stored: log.running }),
    },
  ],
  "a move during a drain does not let the drain go on": [
    "no way to rest",
    {
      requests: [...drains, ...moves],
      rules: (state, change) => ("expected" in change ? noWrites : applyRules(state, change)),
    },
  ],
};

describe("is found", () => {
  test.each(Object.entries(bugs))("%s", (_, [found, bug]) => {
    expect(() => explore({ founders: [1, 2, 3], requestsMax: 2, crashesMax: 0, ...bug })).toThrow(found);
  });
});
