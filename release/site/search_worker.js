// Takes the place of the theme's worker, so that the theme shows the hits of ranking.js.
const [SETUP, READY, QUERY, RESULT] = [0, 1, 2, 3];
const DIRECTORY = new URL("../../../search/", location);
let find;

addEventListener("message", async ({ data: { type, data } }) => {
  if (type === SETUP) {
    const [{ Search }, { shown }, synonyms] = await Promise.all([
      import(new URL("ranking.js", DIRECTORY)),
      import(new URL("hits.js", DIRECTORY)),
      fetch(new URL("synonyms.txt", DIRECTORY)).then((answer) => answer.text()),
    ]);
    const search = new Search(data.docs, synonyms);
    find = (query) => shown(search.find(query));
    postMessage({ type: READY });
  } else if (type === QUERY) {
    postMessage({ type: RESULT, data: { items: find(data) } });
  }
});
