/** A client of `npm run demo -- --leases`. Its arguments are the address, the prefix of the plans, and `local` or `remote`. */
import { connect } from "quipudb-client";
import { serveLoad } from "./load.ts";

const [url = "", prefix = "", kind] = process.argv.slice(2);
const quipu = await connect(url);
const api = quipu.plans(prefix);
const use = { requests: 1, tokens: 100 };
const options = { local: kind === "local", timeoutMs: 30_000 };
await serveLoad((customer) => api.admit(customer, use, options));
await quipu.close();
