// Builds an image with BuildKit, starts it with several wait strategies, and prints what the containers respond.
const { mkdtempSync, writeFileSync } = require("node:fs");
const { GenericContainer, Network, Wait } = require("testcontainers");

async function main() {
  const context = mkdtempSync("context-");
  writeFileSync(`${context}/Dockerfile`, "FROM busybox\nRUN mkdir /www && echo built > /www/index.html\n");
  const image = await GenericContainer.fromDockerfile(context).withBuildkit().build();
  const network = await new Network().start();

  // The default wait strategy runs a probe with /bin/bash, which the image does not have.
  const server = await image
    .withCommand(["httpd", "-f", "-p", "80", "-h", "/www"])
    .withCopyContentToContainer([{ content: "copied\n", target: "/www/copied" }])
    .withExposedPorts(80)
    .withNetwork(network)
    .withNetworkAliases("server")
    .start();
  const response = await fetch(`http://${server.getHost()}:${server.getMappedPort(80)}/`);
  process.stdout.write(await response.text());

  const client = await new GenericContainer("busybox")
    .withCommand(["sh", "-c", "echo ready; sleep 1000"])
    .withNetwork(network)
    .withWaitStrategy(Wait.forLogMessage("ready"))
    .start();
  process.stdout.write((await client.exec(["wget", "-qO-", "server/copied"])).output);

  await Promise.all([client.stop(), server.stop()]);
  await network.stop();
}

main();
