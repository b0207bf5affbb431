// hooks.py puts this code before the theme's search worker, so it sees each message first.
addEventListener("message", ({ data: message }) => {
  const [SETUP, QUERY] = [0, 2];
  if (message.type === SETUP) {
    // The theme turns off lunr's correction for length, so a long table would match every question.
    lunr.Builder.prototype.b = () => {};
    // The theme prefers the top of a page, which then hides the section that has the answer.
    for (const entry of message.data.docs) {
      if (!entry.location.includes("#")) entry.boost = 0.6 * (entry.boost ?? 1);
    }
  }
  if (message.type !== QUERY) return;
  // The theme takes each word as a prefix, and drops small words only from the index.
  const words = message.data.toLowerCase().replace(/[?!,]|\.(?=\s|$)/g, " ").split(/[\s-]+/);
  const telling = words.filter((word) => word !== "keel" && lunr.stopWordFilter(word));
  // Without its ending, "expired" also finds "expires", and "ports" finds "port".
  const stems = telling.map((word) => word.replace(/(?<=[a-z]{4})(ing|ed|es|e|s)$/, ""));
  if (stems.length) message.data = stems.join(" ");
});
