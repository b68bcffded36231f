/** All nodes of a cluster in a real datastore are lost in the middle of transactions, of a split, and of a merge. */
import { Books, Nodes } from "./datastore-processes.ts";
import { testInEach } from "./datastore-services.ts";

testInEach("the datastore alone has everything", async (service) => {
  const nodes = await Nodes.create(service.urlOf("shop"), 5, ["--shards", "3"]);
  await nodes.ask({ type: "planner", isPaused: true });
  await nodes.start("n2");
  await nodes.untilReady("n1", "n2");
  const books = await Books.open(nodes);
  await nodes.ask({ type: "moveShard", shard: 2, to: ["n2"] });
  await books.goOn();

  // Each time, the nodes are killed as soon as the work has passed its point of no return.
  nodes.ask({ type: "splitShard", shard: 1, slots: null }).catch(() => undefined);
  await nodes.until(({ shards }) => shards[1]?.split?.phase === "announced" || shards.length === 4, "n1", 1);
  await nodes.lose("n1", "n2");
  await nodes.start("n3", "n4");
  await nodes.untilReady("n3", "n4");
  await nodes.until(({ shards }) => shards.length === 4 && shards.every(({ split }) => split === null));
  await books.goOn();

  nodes.ask({ type: "mergeShards", shard: 2, into: 0 }).catch(() => undefined);
  await nodes.until(({ shards }) => shards[2]?.merge?.phase === "certain" || shards.length === 3, "n3", 1);
  await nodes.lose("n3", "n4");
  await nodes.start("n5");
  await nodes.until(({ shards }) => shards.map(({ shard }) => shard).join() === "0,1,3");
  await books.check();
});
