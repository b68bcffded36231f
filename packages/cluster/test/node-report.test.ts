/** The reports that nodes exchange. */
import fc from "fast-check";
import { expect, test } from "vitest";
import { briefReport, type NodeReport, nodeReportSchema } from "../src/peers/node-report.ts";

const address = { host: "n1", port: 1 };
const report: NodeReport = {
  version: "1.0.0",
  member: 1,
  incarnation: 1,
  ready: true,
  phase: "serving",
  role: "leader",
  term: 1,
  leader: 1,
  members: [1],
  appliedPosition: 1,
  committedPosition: 1,
  resp: address,
  http: address,
};

test("a long text does not make the other nodes drop a report", () => {
  const text = "x".repeat(1_000);
  const texts = { secrets: { "admin-secret": text }, sickness: { part: "disk", text }, failing: [text] };
  expect(nodeReportSchema.parse({ ...report, ...texts })).toMatchObject(texts);
});

test("a brief report names the same unserved shards", () => {
  fc.assert(
    fc.property(fc.uniqueArray(fc.nat(12)), (unserved) => {
      expect(nodeReportSchema.parse(briefReport({ ...report, unserved })).unserved).toEqual(unserved);
    }),
  );
});

test("a brief report is as small among 100 nodes as among 10", () => {
  const bytesOf = (nodes: number) => {
    const members = Array.from({ length: nodes }, (_, at) => at + 1);
    const unserved = members.filter((shard) => shard < 4 || shard > 6);
    return JSON.stringify(briefReport({ ...report, members, unserved })).length;
  };
  expect(bytesOf(100) - bytesOf(10)).toBe(1);
});

test("a run of more shards than a cluster has is refused before it is expanded", () => {
  for (const unserved of [
    [[0, 2 ** 40]],
    [
      [2 ** 41, 0],
      [0, 2 ** 40],
    ],
  ])
    expect(nodeReportSchema.safeParse({ ...report, unserved }).success).toBe(false);
});
