import { connect } from "quipudb-client";
const q = await connect("quipu://127.0.0.1:9010,127.0.0.1:9020,127.0.0.1:9030");
const t = [];
const end = Date.now() + +process.argv[2];
while (Date.now() < end) {
  const s = performance.now();
  await q.counter("k" + Math.floor(Math.random() * 1000)).add(1);
  t.push(performance.now() - s);
}
t.sort((a, b) => a - b);
console.log(t.length, t[t.length >> 1]);
await q.close();
