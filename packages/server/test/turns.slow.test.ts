/** Fairness: a connection that sends more than it may process at once waits for the turns of others. */
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { until } from "@quipu/testkit/fixtures/until";
import { describe, expect, test } from "vitest";
import { Turns, type TurnTaker } from "../src/common/turns.ts";

describe("shares", () => {
  test("a single connection gets the whole capacity, many connections get a small share each", () => {
    const turns = new Turns({ endOfTurn: () => undefined });
    expect([turns.commandsMax, turns.pendingMax]).toEqual([16_384, 32_768]);
    turns.pending = 32_000;
    expect(turns.pendingMax).toBe(768);
    turns.pending = 40_000;
    expect(turns.pendingMax).toBe(64);
    for (let each = 0; each < 499; each++) turns.wait({ takeTurn: () => undefined });
    expect(turns.commandsMax).toBe(64);
  });

  test("a round ends after slow commands, and the other connections come first in the next one", () => {
    const rounds: (() => void)[] = [];
    const turns = new Turns({ endOfTurn: (callback) => void rounds.push(callback) });
    const seen: number[] = [];
    for (const number of [1, 2]) {
      const takeTurn = (): undefined => {
        seen.push(number);
        turns.spend(60);
        turns.wait({ takeTurn });
      };
      turns.wait({ takeTurn });
    }
    for (let round = 0; round < 3; round++) rounds.shift()?.();
    expect(seen).toEqual([1, 2, 1]);
  });

  test("a user with one connection does not wait for all those of another, and one that has left gets no turn", () => {
    const rounds: (() => void)[] = [];
    const turns = new Turns({ endOfTurn: (callback) => void rounds.push(callback) });
    const seen: string[] = [];
    const takers = ["a1", "a2", "a3", "a4", "b1"].map((name) => {
      const taker = { takeTurn: () => void seen.push(name) };
      turns.wait(taker, name[0]);
      return taker;
    });
    turns.leave(takers[2] as TurnTaker);
    rounds.shift()?.();
    expect(seen).toEqual(["a1", "b1", "a2", "a4"]);
  });

  test("many commands of less than a millisecond end a round too", () => {
    const turns = new Turns({ endOfTurn: () => undefined });
    for (let count = 0; count < 100; count++) turns.spend(0.5);
    expect(turns.isOver).toBe(true);
  });

  test("each connection has one turn per round, and queues behind the others for more", () => {
    const rounds: (() => void)[] = [];
    const turns = new Turns({ endOfTurn: (callback) => void rounds.push(callback) });
    const seen: string[] = [];
    const greedy = {
      takeTurn: (): undefined => {
        seen.push("greedy");
        turns.wait(greedy);
      },
    };
    turns.wait(greedy);
    turns.wait({ takeTurn: () => void seen.push("modest") });
    for (let round = 0; round < 2; round++) rounds.shift()?.();
    expect(seen).toEqual(["greedy", "modest", "greedy"]);
    expect(rounds).toHaveLength(1);
  });
});

test("pipelines of many clients do not fill the log's queue, so a later command does not wait for all of them", async () => {
  const { client, server, appends } = await openTestServer();
  const greedy = await Promise.all(Array.from({ length: 20 }, () => client()));
  const modest = await client();
  await modest.ask("INCR b");
  appends.hold();
  for (const caller of greedy) caller.send("INCR a\r\n".repeat(20_000));
  await until(() => server.statistics.commands > 16_000);
  for (let turn = 0; turn < 200; turn++) await new Promise((resolve) => setImmediate(resolve));
  // The total capacity, and the minimum share of each.
  expect(server.statistics.commands).toBeLessThan(32_768 + 22 * 64);
  const answer = modest.ask("INCR b");
  appends.release();
  expect(await answer).toBe(":2\r\n");
  await until(() => server.statistics.commands >= greedy.length * 20_000);
});

test("slow commands end a turn early, also after a write", async () => {
  const { client, server } = await openTestServer();
  const greedy = await client();
  const modest = await client();
  await modest.ask(`MSET ${Array.from({ length: 2_000 }, (_, index) => `k${index} 1`).join(" ")}`);
  const walks = 2_000;
  greedy.send(`INCR a\r\n${"KEYS none*\r\n".repeat(walks)}`);
  await until(() => server.statistics.commands > 3);
  expect(await modest.ask("PING")).toBe("+PONG\r\n");
  expect(server.statistics.commands).toBeLessThan(walks);
  greedy.destroy();
});
