/**
 * A worker of `npm run demo -- --paused-owner`. It takes the lock, reads the credit, writes the credit less its
 * payment, and prints each step. It is a separate process, so that it can be paused.
 */
import { randomUUID } from "node:crypto";
import { RawConnection, RawError, type RawReply } from "@quipu/testkit/raw-connection";

const [port = "", kind = "", payment = "", leaseMs = ""] = process.argv.slice(2);
const isFenced = kind === "fenced";
const lockName = "account";
const retryMs = 50;
/** The time between reading and writing the credit. */
const workMs = 300;

const connection = await RawConnection.open(Number(port));
const ask = (...words: readonly string[]): Promise<RawReply> => connection.ask(...words);
const say = (text: string): void => void process.stdout.write(`${text}\n`);

/** Waits for the lock. Returns the fencing token, or the random value of the plain lock. */
async function lock(): Promise<string> {
  if (isFenced) return String(Number(await ask("Q.LOCK", lockName, leaseMs, "WAIT", "60000")));
  // As in Redlock: the value is random, so that nobody deletes the lock of another owner.
  const value = randomUUID();
  while ((await ask("SET", lockName, value, "NX", "PX", leaseMs)) === null) {
    await new Promise((resolve) => setTimeout(resolve, retryMs));
  }
  return value;
}

/** Makes the payment. Returns false if the lock was lost and nothing was written. */
async function pay(): Promise<boolean> {
  const token = await lock();
  const credit = Number(await ask("GET", "credit"));
  say(`acquires the lock${isFenced ? ` with token ${token}` : ""} and reads a credit of ${credit}`);
  await new Promise((resolve) => setTimeout(resolve, workMs));
  const left = String(credit - Number(payment));
  const reply = await (isFenced ? ask("Q.FENCE", lockName, token, "SET", "credit", left) : ask("SET", "credit", left));
  if (reply instanceof RawError) {
    say(`writes ${left} and is rejected: ${reply.text}`);
    return false;
  }
  say(`writes ${left}`);
  if (isFenced) await ask("Q.UNLOCK", lockName, token);
  else if ((await ask("GET", lockName)) === token) await ask("DEL", lockName);
  return true;
}

while (!(await pay()));
connection.close();
