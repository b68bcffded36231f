/** Keeps the secrets and certificates of a running node in line with their files. */
import { type WatchContext, watchSecrets } from "@quipu/platform/secrets/secret-watch";
import { silentLog } from "@quipu/platform/process/log";
import type { CertificateFiles } from "@quipu/platform/tls/certificate-files";
import { trustAuthoritiesOf, TrustedAuthorities } from "@quipu/platform/tls/trusted-authorities";
import type { Configuration } from "../config/settings.ts";
import { connectDatastore } from "../engines/connect-datastore.ts";

/** Returns the node's certificates, by purpose. */
export function certificatesOf({ tls, cluster, service }: Configuration): ReadonlyMap<string, CertificateFiles> {
  const all = { clients: tls?.files, nodes: cluster?.tls, datastore: service?.tls };
  return new Map(Object.entries(all).flatMap(([use, files]) => (files === undefined ? [] : [[use, files]])));
}

/** Starts the watch over the files, and trusts the node's own authority. Returns a function that ends both. */
export function followSecrets(configuration: Configuration, context: WatchContext): () => void {
  const { cluster, adminSecrets, service } = configuration;
  if (service?.login !== undefined) {
    const { name, passwords } = service.login;
    passwords.tryOut = async (values) => {
      const settings = { ...service, login: { name, passwords: { values } } };
      const etcd = (): { quotaBytes: number; compactAfterMs: number } => ({ quotaBytes: Infinity, compactAfterMs: 0 });
      const trial = await connectDatastore({ settings, clock: context.clock, log: silentLog, etcd });
      try {
        await trial.registers.get("cluster");
      } finally {
        await trial.close();
      }
    };
  }
  const lists = [cluster?.secrets, adminSecrets, service?.login?.passwords].filter((list) => list?.isFromFile);
  const all = [...certificatesOf(configuration).values(), TrustedAuthorities.ofProcess(), ...lists];
  const stops = [watchSecrets(all, context), trustAuthoritiesOf(configuration.tls?.files)];
  return () => {
    for (const stop of stops) stop();
  };
}
