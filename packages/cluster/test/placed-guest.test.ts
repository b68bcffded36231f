/** Nodes of a real cell serve keys of shards whose replicas are on other nodes, also while replicas come and go. */
import { RecordingCaller } from "@quipu/shard/testing";
import { PlacedCell } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

async function fourNodes(): Promise<PlacedCell> {
  const cell = new PlacedCell(4);
  await cell.startAll();
  return cell;
}

test("a node without a replica of a shard serves its keys", async () => {
  const cell = await fourNodes();
  const key = cell.keyOf(1);
  expect(await cell.count(4, key)).toBe("1:1");
  await cell.place(1, [1, 2, 3]);
  await cell.untilMoved(1, [1, 2, 3]);
  expect(await cell.count(4, key)).toBe("1:2");
  expect(await cell.count(2, key)).toBe("1:3");
  expect(await cell.count(4, key)).toBe("1:4");
  cell.allFine();
});

test("while a replica leaves a node and comes back, its callers' commands are done once and in their order", async () => {
  const cell = await fourNodes();
  const key = new TextEncoder().encode(cell.keyOf(1));
  const caller = new RecordingCaller();
  let tag = 0;
  const submit = (): void => {
    // As a client that sends commands without waiting for replies: half of them with the doors just before a change.
    if (tag - caller.replies.length > 20) return;
    const { shards } = cell.host(4).up;
    shards.door(1).submit(caller, tag++, { type: "add", database: 0, bytes: key, start: 0, end: key.length, delta: 1 });
  };
  for (const nodes of [
    [1, 2, 3],
    [2, 3, 4],
    [1, 2, 3],
    [1, 3, 4],
  ]) {
    await cell.place(1, nodes);
    await cell.until(() => {
      submit();
      return cell.serving(1).join() === nodes.join();
    });
  }
  await cell.until(() => caller.replies.length === tag);
  const expected = Array.from({ length: tag }, (_, number) => `${number}:${number + 1}`);
  expect(caller.replies.toSorted((a, b) => parseInt(a) - parseInt(b))).toEqual(expected);
  cell.allFine();
});
