// Draws the diagrams in the page's color scheme. The theme's own colors have no effect on this Mermaid.
const sources = new Map();
let drawings = 0;

async function draw() {
  const isDark = document.body.dataset.mdColorScheme === "slate";
  mermaid.initialize({ startOnLoad: false, theme: isDark ? "redux-dark" : "redux" });
  for (const [diagram, source] of sources) {
    const { svg } = await mermaid.render(`diagram-${drawings++}`, source);
    diagram.innerHTML = svg;
  }
}

for (const diagram of document.querySelectorAll(".diagram")) sources.set(diagram, diagram.textContent);
new MutationObserver(draw).observe(document.body, { attributeFilter: ["data-md-color-scheme"] });
draw();
