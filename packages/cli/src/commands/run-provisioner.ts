/** `quipu cluster autoscale --provider`: runs a {@link Provisioner} with the user's command until it is stopped. */
import { CommandProvider } from "@quipu/connectors/provisioner/command-provider";
import { Provisioner } from "@quipu/connectors/provisioner/provisioner";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { standardLines } from "@quipu/platform/process/line-output";
import { handleSignals } from "@quipu/platform/process/signals";
import { type ClusterLink, clusterOf } from "./cluster-link.ts";

export async function runProvisioner(command: string, link: ClusterLink): Promise<void> {
  const clock = new NodeClock();
  const output = standardLines(1);
  const provider = new CommandProvider(command, clock);
  const provisioner = new Provisioner({
    provider,
    status: () => clusterOf(link),
    ask: (request) => link.ask(request),
    clock,
    tell: (text) => output.write(`${text}\n`),
  });
  const running = provisioner.run();
  handleSignals({
    end: async () => {
      provisioner.stop();
      // Wait for the provider's command: interrupting it may leave a machine behind that the cluster does not know.
      if (provider.running !== undefined) {
        output.write(`waiting for ${provider.running} to finish; a second signal interrupts it\n`);
      }
      await running.catch(() => undefined);
    },
    endAtOnce: () => {
      const { running: what } = provider;
      const group = provider.interrupt();
      if (group === undefined) return;
      output.write(
        `${what} was asked to stop and may have started a machine. If it keeps running: kill -9 -- -${group}\n`,
      );
    },
  });
  await running;
}
