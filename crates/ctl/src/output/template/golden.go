// Generates the expected outputs in golden.json using Go's text/template and Docker's template functions:
//
//	go run golden.go <golden.json >new.json && mv new.json golden.json
//
// Missing fields are errors, matching Docker's behavior for untyped objects.
package main

import (
	"bytes"
	"encoding/json"
	"log"
	"os"
	"strings"
	"text/template"
)

type file struct {
	Data  any     `json:"data"`
	Cases []*test `json:"cases"`
}

type test struct {
	Template string  `json:"template"`
	Output   *string `json:"output"`
}

var functions = template.FuncMap{
	"json": func(value any) string {
		text := &bytes.Buffer{}
		encoder := json.NewEncoder(text)
		encoder.SetEscapeHTML(false)
		if err := encoder.Encode(value); err != nil {
			panic(err)
		}
		return strings.TrimSpace(text.String())
	},
	"split": strings.Split,
	"join":  strings.Join,
	"title": strings.Title,
	"lower": strings.ToLower,
	"upper": strings.ToUpper,
	"pad": func(text string, before, after int) string {
		if text == "" {
			return text
		}
		return strings.Repeat(" ", before) + text + strings.Repeat(" ", after)
	},
	"truncate": func(text string, length int) string {
		if len(text) < length {
			return text
		}
		return text[:length]
	},
}

// typed converts JSON values to the types used in Docker's objects: integers, string maps and string slices.
func typed(value any) any {
	switch value := value.(type) {
	case json.Number:
		if whole, err := value.Int64(); err == nil {
			return whole
		}
		number, _ := value.Float64()
		return number
	case []any:
		texts := []string{}
		for i, item := range value {
			value[i] = typed(item)
			if text, ok := item.(string); ok {
				texts = append(texts, text)
			}
		}
		if len(value) > 0 && len(texts) == len(value) {
			return texts
		}
	case map[string]any:
		texts := map[string]string{}
		for key, item := range value {
			value[key] = typed(item)
			if text, ok := item.(string); ok {
				texts[key] = text
			}
		}
		if len(value) > 0 && len(texts) == len(value) {
			return texts
		}
	}
	return value
}

func fill(test *test, data any) {
	test.Output = nil
	// Missing keys are allowed only in string maps.
	option := "missingkey=error"
	if strings.Contains(test.Template, ".Labels.") {
		option = "missingkey=default"
	}
	parsed, err := template.New("").Funcs(functions).Option(option).Parse(test.Template)
	if err != nil {
		return
	}
	text := &strings.Builder{}
	if err := parsed.Execute(text, data); err != nil {
		return
	}
	output := text.String()
	test.Output = &output
}

func main() {
	decoder := json.NewDecoder(os.Stdin)
	decoder.UseNumber()
	golden := file{}
	if err := decoder.Decode(&golden); err != nil {
		log.Fatal(err)
	}
	kept := golden.Data
	text, _ := json.Marshal(kept)
	again := json.NewDecoder(bytes.NewReader(text))
	again.UseNumber()
	var data any
	if err := again.Decode(&data); err != nil {
		log.Fatal(err)
	}
	data = typed(data)
	for _, test := range golden.Cases {
		fill(test, data)
	}
	encoder := json.NewEncoder(os.Stdout)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", " ")
	if err := encoder.Encode(golden); err != nil {
		log.Fatal(err)
	}
}
