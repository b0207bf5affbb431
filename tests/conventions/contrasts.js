// Returns [kind, name, contrast] for each text, line and arrowhead of a diagram, against what lies behind it.
(svg) => {
  const canvas = new OffscreenCanvas(1, 1).getContext("2d", { willReadFrequently: true });
  const paint = (element, property) => {
    const style = getComputedStyle(element);
    const opacity = style.opacity * style[`${property}Opacity`];
    return style[property] === "none" ? ["transparent", 0] : [style[property], opacity];
  };
  const luminance = (layers) => {
    for (const [color, opacity] of [[getComputedStyle(document.body).backgroundColor, 1], ...layers]) {
      Object.assign(canvas, { fillStyle: color, globalAlpha: opacity }).fillRect(0, 0, 1, 1);
    }
    const linear = (value) => (value <= 0.04045 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4);
    const [red, green, blue] = [...canvas.getImageData(0, 0, 1, 1).data].map((value) => linear(value / 255));
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue;
  };
  const contrast = (front, behind = []) => {
    const both = [luminance([...behind, front]), luminance(behind)].map((value) => value + 0.05);
    return Math.max(...both) / Math.min(...both);
  };
  const boxesBehind = (text) => {
    const { x, y, width, height } = text.getBoundingClientRect();
    const [across, down] = [x + width / 2, y + height / 2];
    const covers = (box) => box.left < across && across < box.right && box.top < down && down < box.bottom;
    const boxes = [...svg.querySelectorAll("rect")].filter((one) => covers(one.getBoundingClientRect()));
    return boxes.map((one) => paint(one, "fill"));
  };

  const parts = [];
  for (const text of svg.querySelectorAll("text:not(:has(tspan)), tspan")) {
    parts.push(["text", text.textContent, contrast(paint(text, "fill"), boxesBehind(text))]);
  }
  for (const line of svg.querySelectorAll("line")) {
    parts.push(["line", line.getAttribute("class"), contrast(paint(line, "stroke"))]);
  }
  for (const head of svg.querySelectorAll(".arrowhead")) {
    parts.push(["arrowhead", head.parentNode.textContent, contrast(paint(head, "fill"))]);
  }
  return parts;
}
