/**
 * The default ports, relative to the RESP port: HTTP + 1, peers + 2, Redis Cluster + 3. So a second server on the same
 * machine needs only `--resp-port`.
 */

const portMax = 65_535;

export const httpPortStep = 1;
export const peerPortStep = 2;
export const clusterPortStep = 3;

/**
 * Returns the RESP port plus `step`. Undefined if the RESP port is 0 (any free port), or if the result is not a valid
 * port.
 */
export function portBeside(respPort: number, step: number): number | undefined {
  return respPort === 0 || respPort + step > portMax ? undefined : respPort + step;
}
