/**
 * Records the cluster that owns a prefix of a service. Otherwise, cleaning up after one cluster could delete the log of
 * another that uses the same prefix by mistake. The owner is written once to a register, and never changed.
 */
import { QuipuError } from "@quipu/core";
import type { ExternalService } from "./service.ts";

const key = "owner";

/**
 * Claims the service's prefix for `owner`. Idempotent. Rejects with INVALID_CONFIGURATION if another owner has claimed
 * it.
 */
export async function claimPrefix({ registers, description }: ExternalService, owner: string): Promise<void> {
  const found = await registers.get(key);
  if (found === undefined && (await registers.compareAndSet(key, 0, new TextEncoder().encode(owner)))) return;
  const stored = found ?? (await registers.get(key));
  const other = stored === undefined ? "another owner" : new TextDecoder().decode(stored.value);
  if (other === owner) return;
  const how = "choose another prefix (quipu engine switch --prefix, quipu start --engine-prefix)";
  throw new QuipuError("INVALID_CONFIGURATION", `${description} belongs to ${other}, this is ${owner}: ${how}`);
}
