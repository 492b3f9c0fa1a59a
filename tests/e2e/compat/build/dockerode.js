// Builds the directory `app` with `POST /build?version=2`, as CapRover does, and prints a summary of the response.
const Docker = require("dockerode");

async function build(options) {
  const context = { context: "app", src: ["Dockerfile", "word"] };
  const stream = await new Docker().buildImage(context, { version: "2", ...options });
  let text = "";
  for await (const chunk of stream) text += chunk;
  const messages = text.trim().split("\n").map((line) => JSON.parse(line));
  const traces = messages.filter((message) => message.id === "moby.buildkit.trace");
  const trace = traces.map((message) => Buffer.from(message.aux, "base64")).join("");
  const last = messages.at(-1);
  console.log(trace.includes("output: text"), last.error ?? `${last.id} ${last.aux.ID}`);
}

build({ t: "app", buildargs: { CODE: "0" } }).then(() => build({ buildargs: { CODE: "3" } }));
