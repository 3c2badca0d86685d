"""Image classification with the ``Trainer`` of Transformers, on images that are cropped and flipped at random.

    python image_classification.py google/vit-base-patch16-224 photos

The folder has one subfolder of images for each class. Any augmentation works, such as those of torchvision.
"""

import random
import sys

import numpy as np
import torch
from datasets import load_dataset
from PIL import ImageOps
from transformers import AutoModelForImageClassification, Trainer, TrainingArguments, set_seed

import solvent

set_seed(0)
name, path = sys.argv[1:]
images = load_dataset("imagefolder", data_dir=path, split="train").train_test_split(0.2, seed=0)
classes = images["train"].features["label"].num_classes
model = AutoModelForImageClassification.from_pretrained(name, num_labels=classes, ignore_mismatched_sizes=True)


def augment(image):
    left, top = random.randint(0, image.width // 8), random.randint(0, image.height // 8)
    image = image.crop((left, top, left + image.width * 7 // 8, top + image.height * 7 // 8))
    return ImageOps.mirror(image) if random.random() < 0.5 else image


def prepare(rows, change=lambda image: image):
    resized = [change(image.convert("RGB")).resize([model.config.image_size] * 2) for image in rows["image"]]
    return {"pixel_values": torch.tensor(np.stack(resized)).permute(0, 3, 1, 2) / 127.5 - 1, "label": rows["label"]}


trainer = Trainer(
    model,
    TrainingArguments("image-classifier", learning_rate=2e-4, remove_unused_columns=False),
    train_dataset=images["train"].with_transform(lambda rows: prepare(rows, augment)),
    eval_dataset=images["test"].with_transform(prepare),
)
solvent.train(trainer, budget=30)  # was: trainer.train()
held_out = trainer.evaluate()["eval_loss"]
print(f"held-out loss: {held_out:.4f}")
trainer.save_model()
